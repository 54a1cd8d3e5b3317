package connection

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// timeout is the time limit of each call that has one answer. The agent gets it as the call's deadline.
type timeout time.Duration

var _ connect.Interceptor = timeout(0)

// reportsProgress has the streams that end with one answer.
var reportsProgress = map[string]bool{
	varvev1connect.WhatIfServiceReplayProcedure:              true,
	varvev1connect.WhatIfServiceSuggestWithProgressProcedure: true,
	varvev1connect.RuleServiceUnusedWithProgressProcedure:    true,
}

func (t timeout) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(outer context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		deadline := time.Now().Add(time.Duration(t))
		ctx, cancel := context.WithDeadline(outer, deadline)
		defer cancel()
		response, err := next(ctx, request)
		return response, t.explain(deadline, err)
	}
}

func (t timeout) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		if !reportsProgress[spec.Procedure] {
			return next(ctx, spec)
		}
		deadline := time.Now().Add(time.Duration(t))
		ctx, cancel := context.WithDeadline(ctx, deadline)
		return &limitedStream{next(ctx, spec), t, deadline, cancel}
	}
}

func (timeout) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// explain names the flag. The agent's deadline may pass a moment earlier, because the header that carries it is rounded.
func (t timeout) explain(deadline time.Time, err error) error {
	expired := connect.CodeOf(err) == connect.CodeDeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
	if err == nil || !expired || time.Until(deadline) > time.Second {
		return err
	}
	return &exit.Error{Code: exit.Failure, Err: fmt.Errorf(
		"the agent has not answered within %s, and a change may still take effect; give a longer --request-timeout", time.Duration(t))}
}

type limitedStream struct {
	connect.StreamingClientConn
	limit    timeout
	deadline time.Time
	cancel   context.CancelFunc
}

func (s *limitedStream) Receive(message any) error {
	return s.limit.explain(s.deadline, s.StreamingClientConn.Receive(message))
}

func (s *limitedStream) CloseResponse() error {
	defer s.cancel()
	return s.StreamingClientConn.CloseResponse()
}
