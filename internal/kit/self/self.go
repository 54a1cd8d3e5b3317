// Package self has what a node says about itself in the log: its addresses, its settings and its key.
package self

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// In returns the log's record of a node. It returns false if the record belongs to another machine that
// had the same name before.
func In(view fsm.View, id cluster.Identity) (*fsm.Node, bool) {
	self, ok := view.Node(id.Node)
	return self, ok && (self.ServerID == id.ServerID || self.ServerID == "")
}

// appendTimeout is the timeout of an [Author]. It is short, because a container may wait for the event.
const appendTimeout = 5 * time.Second

// Author appends events in the name of a node's agent.
type Author struct {
	cluster.Identity
	Log interface {
		log.Appender
		View() fsm.View
	}
}

// AsNode appends an event about this node.
func (a Author) AsNode(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	return log.AppendOne(ctx, a.Log, a.OfNode(e))
}

// AsAdmin appends an event about the cluster. Only a voter may do that.
func (a Author) AsAdmin(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	return log.AppendOne(ctx, a.Log, a.OfAdmin(e))
}

// OfNode gives an event the id, actor and origin of [Author.AsNode], for a caller that waits as long as the log does.
func (a Author) OfNode(e *eventpb.Event) *eventpb.Event {
	e.RequestId = rand.Text() // without one the event would need a session, which a worker may not open
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "agent:" + a.Node}
	e.Origin = &eventpb.Origin{Cluster: a.Cluster, Node: a.Node, ServerId: a.ServerID}
	return e
}

// OfAdmin is [Author.OfNode] for [Author.AsAdmin].
func (a Author) OfAdmin(e *eventpb.Event) *eventpb.Event {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "agent:" + a.Node}
	e.Origin = &eventpb.Origin{Cluster: a.Cluster, Node: a.Node}
	return e
}

// HasOthers reports whether a view has, or had, another node than the one with this name.
func HasOthers(view fsm.View, name string) bool {
	for n := range view.Nodes() {
		if n.Name != name {
			return true
		}
	}
	return false
}

// Await waits until the log has a record of this node, and returns that state. A node that has just joined may follow
// a voter that does not know it yet. A voter does not wait, because it may start a new cluster.
func Await(ctx context.Context, l *raftlog.Log, id cluster.Identity, votes bool) (fsm.View, error) {
	for {
		changed, view := l.Changed(), l.View()
		if _, ok := In(view, id); ok || votes {
			return view, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return view, ctx.Err()
		}
	}
}
