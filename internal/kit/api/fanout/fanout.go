// Package fanout calls the other nodes of the cluster, all at once.
package fanout

import (
	"context"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/apilevel"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/log/eventpb"
)

// Timeout is the timeout for calls to other nodes. The response lists the nodes that did not answer.
const Timeout = 3 * time.Second

// Node is another node of the cluster, with a client for its API.
type Node struct {
	Name string
	HTTP connect.HTTPClient
	URL  string // of its API
}

// ForQuery returns the node with a client that refuses an agent which is older than the last release. Such an agent
// would ignore parts of the query. The calls that keep a cluster working during an upgrade must not use this client.
func (n Node) ForQuery() Node {
	n.HTTP = &apilevel.Guard{Send: n.HTTP.Do, Reads: func(string) bool { return true }}
	return n
}

// Nodes returns the other nodes of the cluster, sorted by name. It is nil if there are none.
type Nodes func() []Node

// Targets returns the nodes to which a call is forwarded. It returns none if the caller is a node, because that node
// asks all others itself.
func (n Nodes) Targets(ctx context.Context) []Node {
	if n == nil || access.ActorFrom(ctx).Role == eventpb.Role_ROLE_NODE {
		return nil
	}
	return n()
}

// Ask asks the other nodes, all at once, and calls take with each answer or error, one at a time.
func Ask[T any](ctx context.Context, nodes Nodes, ask func(context.Context, Node) (T, error), take func(node string, answer T, err error)) {
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, o := range nodes.Targets(ctx) {
		asked.Go(func() {
			answer, err := ask(ctx, o)
			mu.Lock()
			defer mu.Unlock()
			take(o.Name, answer, err)
		})
	}
	asked.Wait()
}

// AsksAll reports whether a call is for all nodes. A node that calls asks the others itself.
func AsksAll(ctx context.Context) bool { return access.ActorFrom(ctx).Role != eventpb.Role_ROLE_NODE }
