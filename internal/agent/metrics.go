package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/x/version"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

// Phases of a start: values of the label "scope" of varve_agent_bootstrap_seconds. The names are Cilium's.
const (
	phaseRestore = "restore"  // the log was replayed
	phaseBPF     = "bpfBase"  // programs and maps are loaded, and the node is set up
	phaseMaps    = "mapsInit" // the maps have all rows
	phaseOverall = "overall"  // the API answers
)

// openMetrics makes the metrics. If there is an address, it serves them until the parts close.
func openMetrics(cfg node.Config, parts *component.Set) (*metrics.Metrics, error) {
	v := version.Get()
	if cfg.Version != "" {
		v.Version = cfg.Version
	}
	met := metrics.New(v, cfg.Logger)
	for _, f := range cfg.Features {
		if f.Metrics != nil {
			f.Metrics(met)
		}
	}
	if cfg.PrometheusServeAddr == "" {
		return met, nil
	}
	srv, err := met.Serve(cfg.ListenOptions(), cfg.PrometheusServeAddr)
	if err != nil {
		return nil, err
	}
	parts.OnClose(srv.Close)
	return met, nil
}

// sources returns what a scrape of an agent reads.
func (n agent) sources(e *enforcer, api *server.Server) metrics.Sources {
	s := n.logSources(api)
	s.Datapath, s.Unready = e.kernel, e.endpoints.Unready
	s.AboutOthers = slices.Concat(n.env.AboutOthers, []string{self.CheckEnforcement})
	s.Local = slices.Concat(n.env.Local, []string{"health", "projection"})
	s.InForce = func() log.Revision {
		if t := e.loop.Current(); t != nil {
			return t.Revision
		}
		return 0
	}
	return s
}

// logSources returns what a scrape of a recorder reads. A recorder is ready while it can answer, also about the past.
func (n agent) logSources(api *server.Server) metrics.Sources {
	return metrics.Sources{
		Node:            n.Node,
		Log:             n.log,
		Health:          api.Health,
		HistoryMaxBytes: n.historyLimit,
		InForce:         func() log.Revision { return n.log.View().Revision() },
		Unready:         func() map[fsm.EndpointRef]string { return nil },
		Features: func(s metrics.Scrape) {
			for _, f := range n.Features {
				if f.Scrape != nil {
					f.Scrape(n.env, s)
				}
			}
		},
	}
}

// measurePolicyDelay measures how long policy changes take until they are in force. An error does not end the agent.
func measurePolicyDelay(ctx context.Context, met *metrics.Metrics, l *raftlog.Log, proj *reconcile.Loop, logger *slog.Logger) {
	if err := met.Follow(ctx, l, l.View(), proj.Current().Revision); ctx.Err() == nil && !errors.Is(err, log.ErrClosed) {
		logger.Warn("varve_policy_implementation_delay is no longer updated", "error", err)
	}
}

// watchedKernel is the kernel for the API. It counts verifications that find a difference.
type watchedKernel struct {
	*dataplane.Dataplane
	met *metrics.Metrics
}

// Verify implements server.Kernel.
func (k watchedKernel) Verify(
	ctx context.Context, hold func(func(*projections.Tables)) error,
) (*projections.Tables, []datapath.Difference, error) {
	have, differences, err := k.Dataplane.Verify(ctx, hold)
	if len(differences) > 0 {
		k.met.DigestMismatch(metrics.DigestTables)
	}
	return have, differences, err
}
