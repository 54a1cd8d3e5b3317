package audit_test

import (
	"net/http"

	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/server"
)

func init() {
	audit.NewServer = func(record *flows.Store, c feature.APIConfig) func(func() (access.Actor, error)) http.Handler {
		return server.New(server.Config{APIConfig: c, Flows: record}).HandlerFor
	}
}
