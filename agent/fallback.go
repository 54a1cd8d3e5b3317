package agent

import (
	"cmp"
	"strings"

	"github.com/varve-net/varve/agent/internal/fallback"
	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/agent/internal/status"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict"
)

// logWithOverlay is the state from which the node builds its tables.
type logWithOverlay struct {
	logWithFacts
	overlay *fallback.Overlay // nil without an orchestrator that has backends
}

func (l logWithOverlay) View() fsm.View {
	if l.overlay == nil {
		return l.logWithFacts.View()
	}
	return l.overlay.On(l.logWithFacts.View())
}

func (n node) openOverlay(j journal) logWithOverlay {
	l := logWithOverlay{logWithFacts: logWithFacts{n.log, j.facts}}
	if n.Orchestrator != nil {
		l.overlay = fallback.OpenOverlay(n.StateDir, n.Node, n.log.View(), n.Logger)
		n.parts.OnClose(l.overlay.Close)
	}
	return l
}

// backendFallback returns the part that follows the orchestrator's backends while the log does not.
func (n node) backendFallback(e *enforcer, c *membership) part.Part {
	if n.Orchestrator == nil {
		return nil
	}
	config := fallback.Config{
		Overlay: e.state.overlay, Source: n.Orchestrator, Running: n.Orchestrator.Running, View: n.log.View,
		LogErr: func() error { return n.logErr(c) }, Unconfirmed: func() error { return nil },
		Resync: e.loop.Resync, Append: n.author(n.log).AsNode, Logger: n.Logger,
	}
	if n.watcher != nil {
		config.Unconfirmed = n.watcher.Unconfirmed
	}
	e.fallback = fallback.New(config)
	return e.fallback
}

// logErr says why this node gets no changes. A worker gets them without a disk.
func (n node) logErr(c *membership) error {
	if n.votes {
		return cmp.Or(c.appendsErr(), n.checkDisk())
	}
	_, silent := status.Follower(n.source.Health())
	return cmp.Or(c.appendsErr(), silent)
}

// notInForce says where the kernels may have differed from an answer, as far as the log does not have that yet.
func (n node) notInForce(e *enforcer, c *membership) func(*verdict.Answer, int64) string {
	if e.fallback == nil {
		return e.gaps.Caveat
	}
	return func(a *verdict.Answer, askedNS int64) string {
		var missing []string
		if n.votes {
			missing = c.Coordinator.Missing()
		}
		backends := e.state.overlay.Caveat(n.Node, n.log.View(), missing, a, askedNS)
		return strings.TrimSpace(e.gaps.Caveat(a, askedNS) + " " + backends)
	}
}
