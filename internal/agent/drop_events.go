package agent

import (
	"context"
	"net/http"

	"github.com/varve-net/varve/internal/audit/dropevents"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/server"
)

// addDropEvents adds the part that tells pods why their connections are dropped, and its line of `varve status`.
// Call it before the first method of api.
func (n node) addDropEvents(api *server.Server) {
	if n.DropEvents == nil {
		return
	}
	reporter := dropevents.New(dropevents.Config{Pods: n.DropEvents, View: n.log.View, Leads: n.leads, Logger: n.Logger})
	api.StatusOnly = append(api.StatusOnly, server.Check{Name: "drop-events", Run: reporter.Status})
	asReader := func(limit *tenant.Limit) http.Handler {
		return api.HandlerFor(func() (server.Actor, error) { return access.Reader("drop-events", limit), nil })
	}
	n.parts.Add(part.Task(func(ctx context.Context) { reporter.Run(ctx, asReader) }))
}
