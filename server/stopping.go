package server

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
)

// errStopping is the error for open calls when the server stops. An append that gets this error may or
// may not have been recorded.
var errStopping = connect.NewError(connect.CodeUnavailable, errors.New(api.Stopping))

// stopping replaces the error of calls whose context has ended with the reason: the server stops, or the
// caller's certificate is no longer valid.
type stopping struct {
	streams context.Context // streams end with it, since they never end by themselves
}

var _ connect.Interceptor = stopping{}

func (stopping) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		resp, err := next(ctx, r)
		return resp, stopped(ctx, err)
	}
}

func (s stopping) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		ctx, end := context.WithCancelCause(ctx)
		defer end(nil)
		defer context.AfterFunc(s.streams, func() { end(errStopping) })()
		return stopped(ctx, next(ctx, conn))
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (stopping) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func stopped(ctx context.Context, err error) error {
	if cause := asConnect(context.Cause(ctx)); err != nil && cause != nil {
		return cause
	}
	return err
}
