package member

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// ErrRemoved says that the cluster has removed this node.
var ErrRemoved = fmt.Errorf("%w: this node was removed from its cluster; its kernel still enforces the last policies; "+
	"to join again, start the agent with the line that `varve token create` prints on another node", log.ErrForbidden)

// wasRemoved reports whether this node was removed. The caller has found that a voter with the log up to seen does not know
// this node.
func (p *Peers) wasRemoved(seen log.Revision) bool {
	now, open := p.state.View()
	if !open {
		return false
	}
	if n, ok := now.NodeByServer(p.self); ok {
		return seen >= n.Revision
	}
	return seen >= now.Revision()
}

// DropRemoved calls drop for each node that is removed from the cluster, to close its connections, until ctx
// ends. The node cannot open new ones.
func DropRemoved(ctx context.Context, l *raftlog.Log, drop func(id string)) {
	var nodes index.NodeFeed
	for {
		changed, view := l.Changed(), l.View()
		nodes.Follow(view, func(was, _ *fsm.Node) {
			if was == nil || was.Cluster() != "" {
				return
			}
			if _, stays := view.NodeByServer(was.ServerID); !stays {
				drop(was.ServerID)
			}
		})
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
