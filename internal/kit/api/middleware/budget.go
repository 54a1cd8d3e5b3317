package middleware

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log/eventpb"
)

// queries are the calls whose work grows with the history or the flow record.
var queries = map[string]bool{
	varvev1connect.AuditServiceWhyProcedure:                  true,
	varvev1connect.AuditServiceBisectProcedure:               true,
	varvev1connect.AuditServiceProvenanceProcedure:           true,
	varvev1connect.AuditServiceVerifyProcedure:               true,
	varvev1connect.AuditServiceReplayProcedure:               true,
	varvev1connect.LogServiceVerifyProcedure:                 true,
	varvev1connect.WhatIfServiceReplayProcedure:              true,
	varvev1connect.WhatIfServiceSuggestProcedure:             true,
	varvev1connect.WhatIfServiceSuggestWithProgressProcedure: true,
	varvev1connect.RuleServiceUnusedProcedure:                true,
	varvev1connect.RuleServiceUnusedWithProgressProcedure:    true,
	varvev1connect.OutageServiceListProcedure:                true,
	varvev1connect.ReachServiceListProcedure:                 true,
	varvev1connect.ReachServiceCheckAssertionsProcedure:      true,
	varvev1connect.AdoptionServiceProgressProcedure:          true,
	varvev1connect.AdoptionServiceUpdateFolderProcedure:      true,
	varvev1connect.UndoServicePlanProcedure:                  true,
	varvev1connect.TrafficServiceExplainProcedure:            true,
}

// Budget lets only a few queries run at once, so that they leave CPU time and memory for enforcement. It gives a query
// without a deadline the default one.
type Budget struct {
	slots chan struct{}
	limit time.Duration // 0: none
}

var _ connect.Interceptor = (*Budget)(nil)

// NewBudget returns the Budget of a server. That of an archive has no deadline, since it works for one command.
func NewBudget(archive bool) *Budget {
	b := &Budget{slots: make(chan struct{}, 2*runtime.GOMAXPROCS(0)), limit: socket.RequestTimeout}
	if archive {
		b.limit = 0
	}
	return b
}

// WrapUnary implements connect.Interceptor.
func (b *Budget) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (response connect.AnyResponse, err error) {
		if !queries[r.Spec().Procedure] {
			return next(ctx, r)
		}
		err = b.run(ctx, func(ctx context.Context) (err error) {
			response, err = next(ctx, r)
			return err
		})
		return response, err
	}
}

// WrapStreamingHandler implements connect.Interceptor.
func (b *Budget) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if !queries[conn.Spec().Procedure] {
			return next(ctx, conn)
		}
		return b.run(ctx, func(ctx context.Context) error { return next(ctx, conn) })
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (*Budget) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (b *Budget) run(ctx context.Context, query func(context.Context) error) error {
	if _, has := ctx.Deadline(); !has && b.limit > 0 {
		expired := fmt.Errorf("the query has not ended within %s; ask about a shorter period, or give the call a later deadline", b.limit)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, b.limit, connect.NewError(connect.CodeDeadlineExceeded, expired))
		defer cancel()
	}
	// Another node's query has a slot there. If it needed one here too, two nodes could wait for each other.
	if access.ActorFrom(ctx).Role != eventpb.Role_ROLE_NODE {
		select {
		case b.slots <- struct{}{}:
			defer func() { <-b.slots }()
		case <-ctx.Done():
			return stopped(ctx, ctx.Err())
		}
	}
	return stopped(ctx, query(ctx))
}
