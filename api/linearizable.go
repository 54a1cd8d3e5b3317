package api

import (
	"context"

	"connectrpc.com/connect"
)

// LinearizableHeader is the header of a request that must see every change that was acknowledged before.
const LinearizableHeader = "Varve-Linearizable"

// WithLinearizable makes the agent ask the cluster's leader before it answers, so that each answer contains every
// change that any node has acknowledged before the call. Without a leader, calls fail. Otherwise an agent answers at
// once from its own copy of the log. It implies WithUnaryAppends.
func WithLinearizable() Option { return WithConnect(connect.WithInterceptors(linearizable{})) }

type linearizable struct{}

var _ connect.Interceptor = linearizable{}

func (linearizable) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		if r.Header().Get(LinearizableHeader) == "" {
			r.Header().Set(LinearizableHeader, "true")
		}
		return next(ctx, r)
	}
}

func (linearizable) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		c := next(ctx, spec)
		c.RequestHeader().Set(LinearizableHeader, "true")
		return c
	}
}

func (linearizable) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}
