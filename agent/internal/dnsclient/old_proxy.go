package dnsclient

import (
	"context"
	"log/slog"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/timing"
)

// oldProxyEvery is how often a proxy of a release learns which connections there are.
const oldProxyEvery = 10 * time.Second

// OldProxy is the part that keeps the maps for a proxy of release 560ccace, until none can run any more (ADR 124).
type OldProxy struct {
	Client  *Client // nil: there is no proxy
	Version string
	View    func() fsm.View
	Serve   func(context.Context, datapath.OldProxy) error
	Logger  *slog.Logger
}

// Run implements [part.Part].
func (p OldProxy) Run(ctx context.Context) error {
	for range timing.Ticks(ctx, oldProxyEvery) {
		need := p.need(ctx)
		err := p.Serve(ctx, need)
		if err == nil && need == datapath.NoOldProxy {
			break
		}
		if err != nil && ctx.Err() == nil {
			p.Logger.Warn("a DNS proxy of the last release may close addresses that are in use", "error", err)
		}
	}
	<-ctx.Done()
	return nil
}

func (p OldProxy) need(ctx context.Context) datapath.OldProxy {
	if p.Client == nil || p.Client.child != nil {
		return datapath.NoOldProxy
	}
	if p.View().FinishedUpgrade().Revision == 0 { // a rollback may reach the proxy before the agent
		return datapath.OldProxyMayStart
	}
	ctx, cancel := context.WithTimeout(ctx, unhealthyAfter)
	defer cancel()
	if s, err := p.Client.client.Status(ctx); err != nil || s.Version != p.Version { // a silent one may be old
		return datapath.OldProxyMayRun
	}
	return datapath.NoOldProxy
}
