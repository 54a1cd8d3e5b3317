package agent

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/agent/config"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/jetstream"
	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/networking/nat"
	"github.com/varve-net/varve/internal/nodes/join"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/status/reach"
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
func openMetrics(cfg config.Config, parts *part.Set) (*metrics.Metrics, error) {
	v := version.Get()
	if cfg.Version != "" {
		v.Version = cfg.Version
	}
	met := metrics.New(v, cfg.Logger)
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

// sources returns the parts of a running agent that a scrape reads.
func (n node) sources(e *enforcer, o *observers, c *membership, api *server.Server) metrics.Sources {
	s := metrics.Sources{
		Node: n.Node, Voter: n.votes, Log: n.log, Datapath: e.kernel, Unready: e.endpoints.Unready, Overuses: o.shares.List,
		Health: api.Health, AboutOthers: []string{reach.CheckName, self.CheckEnforcement, apiroute.CheckName}, HistoryMaxBytes: n.historyLimit, Reach: o.reach.Counts,
		Local: []string{"health", "projection", "border", "host", "dns", "proxies", join.CheckOwner},
		Announced: func() (int, int) {
			_, own, ownerless := c.owners.Count()
			return own, len(ownerless)
		},
		InForce: func() log.Revision {
			if t := e.loop.Current(); t != nil {
				return t.Revision
			}
			return 0
		},
	}
	s.BGP, s.AboutOthers = e.bgp.Sessions, append(s.AboutOthers, bgp.CheckName)
	s.NAT, s.AboutOthers = e.nat.Use, append(s.AboutOthers, nat.CheckName) // any client can cause pressure
	s.Upgrade = func() (bool, int64, int) { return n.upgradeMetrics(c) }
	s.Outages = n.outagesOfLeader(api)
	o.addSources(&s)
	if n.Archive != "" {
		s.AboutOthers = append(s.AboutOthers, checkArchive, checkParquet)
	}
	if o.feed != nil {
		s.AboutOthers = append(s.AboutOthers, jetstream.CheckName)
	}
	if f := n.Orchestrator; f != nil {
		s.Findings = f.FindingCounts
	}
	return s
}

// outagesOfLeader returns [metrics.Sources.Outages].
func (n node) outagesOfLeader(api *server.Server) func(context.Context) (map[[2]string]int, bool, error) {
	return func(ctx context.Context) (map[[2]string]int, bool, error) {
		if api.Flows == nil || !n.leads() {
			return nil, false, nil
		}
		return api.OpenOutages(ctx)
	}
}

func (o *observers) addSources(s *metrics.Sources) {
	if o.archive != nil {
		s.ArchiveBehind = o.archive.Behind
	}
	if o.feed != nil {
		s.JetStreamBehind = o.feed.Behind
	}
	if o.flows != nil {
		s.Flows = o.flows.Stats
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
