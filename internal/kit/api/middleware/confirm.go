package middleware

import (
	"context"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/unconfirmed"
	"github.com/varve-net/varve/log"
)

// Confirmer names the nodes that have not confirmed a change, if its caller asks. See package unconfirmed.
type Confirmer struct {
	Node       string
	Log        states.Source
	OtherNodes fanout.Nodes
	// InForce waits until this node enforces a revision.
	InForce func(context.Context, log.Revision) error
}

var _ connect.Interceptor = Confirmer{}

// WrapUnary implements connect.Interceptor.
func (c Confirmer) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		resp, err := next(ctx, r)
		if err == nil && asksToConfirm(ctx, r.Spec(), r.Header()) {
			unconfirmed.Answer(resp.Trailer(), c.behind(ctx, revisionOf(resp.Any())))
		}
		return resp, err
	}
}

// WrapStreamingHandler implements connect.Interceptor.
func (c Confirmer) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		err := next(ctx, conn)
		if err == nil && asksToConfirm(ctx, conn.Spec(), conn.RequestHeader()) {
			unconfirmed.Answer(conn.ResponseTrailer(), c.behind(ctx, 0))
		}
		return err
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (Confirmer) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// asksToConfirm is also true for a read, unless its caller sees only some namespaces.
func asksToConfirm(ctx context.Context, call connect.Spec, header http.Header) bool {
	_, writes := Writers[call.Procedure]
	return (writes || access.LimitFrom(ctx) == nil) && unconfirmed.IsAsked(header)
}

// revisionOf returns the revision that a response names, or 0. This node may not have it yet.
func revisionOf(response any) (revision log.Revision) {
	switch r := response.(type) {
	case *varvev1.AppendResponse:
		for _, result := range r.Results {
			revision = max(revision, log.Revision(result.Revision))
		}
	case interface{ GetRevision() uint64 }:
		revision = log.Revision(r.GetRevision())
	}
	return revision
}

// behind returns the nodes, also this one, that do not enforce a revision and all that this node has.
func (c Confirmer) behind(ctx context.Context, revision log.Revision) []*varvev1.NodeBehind {
	revision = max(revision, c.Log.View().Revision())
	behind := c.OtherNodes.Behind(ctx, revision)
	ctx, cancel := context.WithTimeout(ctx, fanout.ReachTimeout)
	defer cancel()
	if err := c.InForce(ctx, revision); err != nil {
		behind = append(behind, &varvev1.NodeBehind{Node: c.Node, Reason: err.Error()})
	}
	return behind
}
