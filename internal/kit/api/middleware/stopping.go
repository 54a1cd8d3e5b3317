package middleware

import (
	"context"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/serving"
)

// Stopping replaces the error of calls whose context has ended with the reason: the server stops, or the
// caller's certificate is no longer valid.
type Stopping struct {
	Streams context.Context // streams end with it, since they never end by themselves
}

var _ connect.Interceptor = Stopping{}

// WrapUnary implements connect.Interceptor.
func (Stopping) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		resp, err := next(ctx, r)
		return resp, stopped(ctx, err)
	}
}

// WrapStreamingHandler implements connect.Interceptor.
func (s Stopping) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		ctx, end := context.WithCancelCause(ctx)
		defer end(nil)
		defer context.AfterFunc(s.Streams, func() { end(serving.ErrStopping) })()
		return stopped(ctx, next(ctx, conn))
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (Stopping) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func stopped(ctx context.Context, err error) error {
	if cause := apierr.As(context.Cause(ctx)); err != nil && cause != nil {
		return cause
	}
	return err
}
