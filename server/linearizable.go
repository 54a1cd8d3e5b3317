package server

import (
	"context"
	"fmt"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/feature/catchup"
	"github.com/varve-net/varve/internal/feature/catchup/raftnode"
)

// linearizable makes a call with api.LinearizableHeader wait until this node has every event that any node has
// acknowledged before the call. It does the same for the writers that decide from this node's View.
type linearizable struct{ server *Server }

var _ connect.Interceptor = linearizable{}

func (l linearizable) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		if err := l.wait(ctx, r.Header(), needsCatchUp(r.Spec().Procedure, r.Any())); err != nil {
			return nil, err
		}
		return next(ctx, r)
	}
}

func (l linearizable) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if err := l.wait(ctx, conn.RequestHeader(), needsCatchUp(conn.Spec().Procedure, nil)); err != nil {
			return err
		}
		return next(ctx, conn)
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (linearizable) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (l linearizable) wait(ctx context.Context, h http.Header, writes bool) error {
	switch asked := h.Get(api.LinearizableHeader); {
	case writes, asked == catchup.BeforeChange:
		return l.server.confirmView(ctx)
	case asked == "":
		return nil
	case l.server.Members == nil:
		return failedPrecondition("linearizable: this node belongs to no cluster")
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	if err := l.server.Members.catchUp(ctx); err != nil {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("linearizable: the leader does not answer; without --linearizable, this node answers from its own copy of the log: %w", err))
	}
	return nil
}

// confirmView catches up before a change is decided from this node's View. Its error is for the caller of the change.
func (s *Server) confirmView(ctx context.Context) error {
	if s.Members == nil {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, catchup.Timeout)
	defer cancel()
	if err := s.Members.catchUp(wait); err != nil {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("nothing was changed: node %s may lack changes of the cluster, and cannot catch up: %s", s.Node, message(err)))
	}
	if p, ok := ctx.Value(peerKey{}).(*peer); ok && p.certificate != nil { // the new events may have revoked it
		_, err := certificateActor(s.Log.View(), p.certificate)
		return err
	}
	return nil
}

// catchUp waits until this node has every event that any node has acknowledged before the call.
func (m *Membership) catchUp(ctx context.Context) error { return m.node().CatchUp(ctx) }

func (m *Membership) node() raftnode.Node {
	n := raftnode.Node{Self: m.Self, ProveLead: m.ProveLead, Newest: m.Peers.Newest, Await: m.Await}
	if m.Coordinator != nil {
		n.Voter, n.CheckQuorum = m.Coordinator.Log, m.Coordinator.CheckQuorum
	}
	return n
}
