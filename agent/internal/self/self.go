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
