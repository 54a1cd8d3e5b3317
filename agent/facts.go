package agent

import (
	"context"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/raftlog"
)

// logWithFacts is the log, but its state also has the events of this node that still wait for the log
// (cluster.Facts).
type logWithFacts struct {
	*raftlog.Log
	facts *cluster.Facts
}

func (l logWithFacts) View() fsm.View { return l.facts.State() }

// shipFacts appends the events that wait for the log, and updates the kernel.
func (n *node) shipFacts(ctx context.Context) {
	n.facts.Ship(ctx, n.endpoints.UndoRefused, func(ctx context.Context) {
		if err := n.projector.Resync(ctx); err != nil && ctx.Err() == nil {
			n.Logger.Warn("the tables do not follow the log yet; it is tried again", "error", err)
		}
	})
}
