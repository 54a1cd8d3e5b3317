package audit

import (
	"context"
	"net/http"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/kit/tenant"
)

// Agent registers the part that tells pods why their connections are dropped, and the metrics of outages.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Check:    checkSettings,
		Metrics:  a.declareSeries,
		Scrape:   a.scrape,
		Steps:    node.Steps{Serve: reportDrops},
		Recorder: node.Steps{Serve: serveRecorder},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	outages *outageCounts
}

func checkSettings(c *node.Config, p *setting.Problems) {
	p.Refuse(c.DropEvents != nil && c.FlowStoreMaxBytes == 0,
		"hubble-drop-events: it needs the flow record; leave out flow-store-max-bytes=0")
}

func serveRecorder(ctx context.Context, n *node.Agent) error {
	if store := n.Use[*flows.Store](); store != nil {
		n.AddStatusLine("packets", func(ctx context.Context) (string, error) {
			s := n.Served().Use[*OutageService]()
			return packetsCheck{flows: store, view: n.Log.View, now: s.Records.Now, why: s.Why}.run(ctx)
		})
	}
	return reportDrops(ctx, n)
}

func reportDrops(_ context.Context, n *node.Agent) error {
	if n.DropEvents == nil {
		return nil
	}
	reporter := NewDropReporter(DropReporterConfig{Pods: n.DropEvents, View: n.Log.View, Leads: n.Leads, Logger: n.Logger})
	n.AddStatusLine("drop-events", reporter.Status)
	asReader := func(limit *tenant.Limit) http.Handler {
		return n.HandlerFor(func() (access.Actor, error) { return access.Reader("drop-events", limit), nil })
	}
	n.Components.Go(func(ctx context.Context) { reporter.Run(ctx, asReader) })
	return nil
}
