package agent

import (
	"cmp"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/l2/owners"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/verdict"
)

// logWithOverlay is the state from which the node builds its tables.
type logWithOverlay struct {
	logWithFacts
	overlay *service.FallbackOverlay
}

func (l logWithOverlay) View() fsm.View { return l.overlay.On(l.logWithFacts.View()) }

func (n agent) openOverlay(j journal) logWithOverlay {
	overlay := service.OpenOverlay(n.StateDir, n.Node, n.log.View(), n.Logger)
	n.parts.OnClose(overlay.Close)
	return logWithOverlay{logWithFacts{n.log, j.facts}, overlay}
}

// backendFallback returns the part that keeps the backends right while the log does not.
func (n agent) backendFallback(e *enforcer) *service.Fallback {
	config := service.FallbackConfig{
		Overlay: e.state.overlay, ShowsLife: owners.ShowsLife, View: n.log.View,
		LogErr: n.logErr, Unconfirmed: func() error { return nil },
		Resync: e.loop.Resync, Append: n.author(n.log).AsNode, Logger: n.Logger,
	}
	if n.Orchestrator != nil {
		config.Source, config.Running = n.Orchestrator, n.Orchestrator.Running
	}
	if n.watcher != nil {
		config.Unconfirmed = n.watcher.Unconfirmed
	}
	return service.NewFallback(config)
}

// logErr says why this node gets no changes. A worker gets them without a disk.
func (n agent) logErr() error {
	if n.votes {
		return cmp.Or(n.env.AppendsErr(), n.env.DiskErr())
	}
	_, silent := nodes.CheckVoters(n.source.Health())
	return cmp.Or(n.env.AppendsErr(), silent)
}

// notInForce says where the kernels may have differed from an answer, as far as the log does not have that yet.
func (n agent) notInForce(e *enforcer, c *membership) func(*verdict.Answer, int64) string {
	return func(a *verdict.Answer, askedNS int64) string {
		if n.Orchestrator == nil { // a node without the log then knows no more about pods
			return strings.TrimSpace(e.gaps.Caveat(a, askedNS) + " " + e.state.overlay.Period().Caveat(n.Node, a, askedNS))
		}
		var missing []string
		if n.votes {
			missing = c.Coordinator.Missing()
		}
		backends := e.state.overlay.Caveat(n.Node, n.log.View(), missing, a, askedNS)
		return strings.TrimSpace(e.gaps.Caveat(a, askedNS) + " " + backends)
	}
}
