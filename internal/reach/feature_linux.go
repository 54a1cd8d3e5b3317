package reach

import (
	"context"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

var (
	descState = metrics.Gauge("assertion_state",
		"1 for the present state of each assertion, and 0 for its other states: `kept`, `violated`, `unmatched` or `undecided`. "+
			"Only voters and recorders have it.", "assertion", "state")
	descViolations = metrics.Counter("assertion_violations_total",
		"How often an assertion has begun to be violated, also for a moment. Only voters and recorders have it.", "assertion")
)

// agent has the feature's state.
type agent struct{ monitor *monitor }

// Agent registers the monitor of assertions, and the leader's notes about nodes that lag.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Metrics:  func(m *metrics.Metrics) { m.Declare(descState, descViolations) },
		Scrape:   a.scrape,
		Steps:    node.Steps{Serve: a.serveAgent},
		Recorder: node.Steps{Serve: a.serve},
	}
}

func (a *agent) serveAgent(ctx context.Context, n *node.Agent) error {
	if n.Votes {
		watchLags(n)
	}
	return a.serve(ctx, n)
}

func (a *agent) serve(_ context.Context, n *node.Agent) error {
	m := &monitor{log: n.Log, records: n.Past, tunnelPort: uint16(n.API.TunnelPort), logger: n.Logger}
	a.monitor = m
	n.AddStatusLine(socket.AssertionsCheck, m.status)
	if !n.Votes {
		return nil
	}
	n.Components.Go(func(ctx context.Context) {
		m.seen = n.Log.View()
		for range timing.Ticks(ctx, time.Second) {
			m.round(ctx)
		}
	})
	return nil
}

func (a *agent) scrape(_ *node.Agent, s metrics.Scrape) {
	if a.monitor == nil {
		return
	}
	last := a.monitor.last.Load()
	if last == nil {
		return
	}
	for _, status := range last.statuses {
		name := status.Ref.String()
		s.Set(descViolations, float64(last.counts[status.Ref]), name)
		for _, state := range assertion.States {
			value := 0.0
			if state == status.State {
				value = 1
			}
			s.Set(descState, value, name, string(state))
		}
	}
}

func watchLags(n *node.Agent) {
	w := &lagWatcher{
		view:  n.Log.View,
		leads: n.Coordinates,
		enforced: func(other *fsm.Node) log.Revision {
			if other.ServerID == n.ID.ServerID {
				return n.Enforced()
			}
			return n.Members.Coordinator.Enforced(other.ServerID)
		},
		read: func(ctx context.Context, at log.Revision) (lagnote.Note, error) { return readLag(ctx, n.Past, at) },
		append: func(ctx context.Context, note lagnote.Note) error {
			_, err := n.Author().AsNode(ctx, note.Event())
			return err
		},
	}
	n.Components.Go(func(ctx context.Context) {
		for range timing.Ticks(ctx, time.Second) {
			if err := w.round(ctx, time.Now()); err != nil && ctx.Err() == nil {
				n.Logger.Debug("a note about a node that lags is tried again", "error", err)
			}
		}
	})
}
