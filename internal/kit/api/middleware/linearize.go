package middleware

import (
	"context"
	"fmt"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/internal/x/socket"
)

// The code in linearize*.go keeps calls from deciding on a stale copy of the log. It knows which calls must first catch up with the leader.

// Linearizer lets this node catch up with its cluster.
type Linearizer struct {
	Node    string
	Log     states.Source
	Members *membership.Node // nil for an archive
}

// Interceptor makes a call with api.LinearizableHeader wait until this node has every event that any node has
// acknowledged before the call. It does the same for the writers that decide from this node's View.
func (g *Linearizer) Interceptor() connect.Interceptor { return interceptor{g} }

type interceptor struct{ guard *Linearizer }

func (l interceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		if err := l.wait(ctx, r.Header(), needsCatchUp(r.Spec().Procedure, r.Any())); err != nil {
			return nil, err
		}
		return next(ctx, r)
	}
}

func (l interceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if err := l.wait(ctx, conn.RequestHeader(), needsCatchUp(conn.Spec().Procedure, nil)); err != nil {
			return err
		}
		return next(ctx, conn)
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (interceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (l interceptor) wait(ctx context.Context, h http.Header, writes bool) error {
	switch asked := h.Get(api.LinearizableHeader); {
	case writes, asked == catchup.BeforeChange:
		return l.guard.ConfirmView(ctx)
	case asked == "":
		return nil
	case l.guard.Members == nil:
		return apierr.FailedPrecondition("linearizable: this node belongs to no cluster")
	}
	isProbe := h.Get(api.LinearizableHeader) == socket.Probe
	patience := catchup.Timeout // a read outlasts an election, as a change does
	if isProbe {
		patience = fanout.ReachTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := l.guard.Members.CatchUp(ctx)
	switch {
	case err == nil:
		return nil
	case isProbe:
		return connect.NewError(connect.CodeUnavailable,
			fmt.Errorf("node %s may lack changes of the cluster, and cannot catch up: %s", l.guard.Node, apierr.Message(err)))
	}
	return connect.NewError(connect.CodeUnavailable,
		fmt.Errorf("linearizable: the leader does not answer; without --linearizable, this node answers from its own copy of the log: %w", err))
}

// ConfirmView catches up before a change is decided from this node's View. Its error is for the caller of the change.
func (g *Linearizer) ConfirmView(ctx context.Context) error {
	if g.Members == nil {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, catchup.Timeout)
	defer cancel()
	if err := g.Members.CatchUp(wait); err != nil {
		refusal := connect.NewError(connect.CodeUnavailable,
			fmt.Errorf("nothing was changed: node %s may lack changes of the cluster, and cannot catch up: %s", g.Node, apierr.Message(err)))
		refusal.Meta().Set(socket.UnchangedHeader, "true")
		return refusal
	}
	if p, ok := access.PeerFrom(ctx); ok && p.Certificate != nil { // the new events may have revoked it
		_, err := access.CertificateActor(g.Log.View(), p.Certificate)
		return err
	}
	return nil
}
