package server

import (
	"context"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/log/eventpb"
)

// otherNodeTimeout is the timeout for calls to other nodes. The response lists the nodes that did not answer.
const otherNodeTimeout = 3 * time.Second

// OtherNode is another node of the cluster, with a client for its API.
type OtherNode struct {
	Name string
	HTTP connect.HTTPClient
	URL  string // of its API
}

// forwardTargets returns the nodes to which a call is forwarded. It returns none if the caller is a node, because that node
// asks all others itself.
func (s *Server) forwardTargets(ctx context.Context) []OtherNode {
	if s.OtherNodes == nil || ActorFrom(ctx).Role == eventpb.Role_ROLE_NODE {
		return nil
	}
	return s.OtherNodes()
}

// askOthers asks the other nodes, all at once, and calls take with each answer or error, one at a time.
func askOthers[T any](ctx context.Context, s *Server, ask func(context.Context, OtherNode) (T, error), take func(node string, answer T, err error)) {
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, o := range s.forwardTargets(ctx) {
		asked.Go(func() {
			answer, err := ask(ctx, o)
			mu.Lock()
			defer mu.Unlock()
			take(o.Name, answer, err)
		})
	}
	asked.Wait()
}
