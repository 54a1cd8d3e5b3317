package api

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// maxShared is the size limit for groups on the shared stream. Larger groups gain nothing by sharing, and
// others would have to wait for them.
const maxShared = 64 << 10

// sharedLog is a Client's LogService. It numbers events, and sends them again if an answer got lost. Calls of
// Append that run at the same time share one AppendStream, which costs both sides a third of the time of
// separate requests. Each call is still its own group, with its own answer or error. A call is a separate
// request if it is the only one, is large, or has its own headers.
type sharedLog struct {
	varvev1connect.LogServiceClient
	session  *session
	unary    bool // each call is a separate request
	inFlight atomic.Int64

	mu     sync.Mutex
	stream *Appender // nil: not opened yet, or ended
}

// Append implements LogServiceClient.
func (l *sharedLog) Append(ctx context.Context, req *connect.Request[varvev1.AppendRequest]) (*connect.Response[varvev1.AppendResponse], error) {
	defer l.inFlight.Add(-1)
	if l.inFlight.Add(1) == 1 || l.unary || len(req.Header()) > 0 || req.Msg.SizeVT() > maxShared {
		return l.appendUnary(ctx, req)
	}
	p, err := l.appender().begin(ctx, req.Msg)
	if err == nil {
		var answer *varvev1.AppendAnswer
		if answer, err = p.Wait(ctx); err == nil {
			return connect.NewResponse(&varvev1.AppendResponse{Results: answer.Results, Head: answer.Head}), nil
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil, contextError(ctx)
	case errors.Is(err, errNotSent) || Voters(err) != nil:
		// The stream has ended, for example because the agent stopped. A separate request connects again, or
		// returns the reason. It can also be repeated at a voter.
		return l.appendUnary(ctx, req)
	case errors.As(err, new(*connect.Error)):
		return nil, err
	default:
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
}

// appendUnary sends a separate request, and repeats it if the answer got lost.
func (l *sharedLog) appendUnary(ctx context.Context, req *connect.Request[varvev1.AppendRequest]) (*connect.Response[varvev1.AppendResponse], error) {
	if own := (ticket{req.Msg.Session, req.Msg.SessionSeq}); own.session != 0 {
		resp, _, err := l.send(ctx, req, own)
		return resp, err
	}
	for renewed := false; ; renewed = true {
		t, err := l.session.reserve(ctx, len(req.Msg.Events))
		if err != nil {
			return nil, err
		}
		resp, attempt, err := l.send(ctx, req, t)
		l.session.release(t)
		if err == nil {
			err = l.session.resolveResults(t, attempt, resp.Msg.Results, func(i int) bool { return req.Msg.Events[i].GetRequestId() != "" })
		}
		if renewed || !errors.Is(err, errNotSent) {
			return resp, err
		}
	}
}

// send repeats a request until it is answered. attempt is the number of the answered attempt, from 0.
func (l *sharedLog) send(ctx context.Context, req *connect.Request[varvev1.AppendRequest], t ticket) (resp *connect.Response[varvev1.AppendResponse], attempt int, err error) {
	call := func(i int) (*connect.Response[varvev1.AppendResponse], error) {
		attempt = i
		numbered := connect.NewRequest(&varvev1.AppendRequest{Events: req.Msg.Events, Session: t.session, SessionSeq: t.first})
		maps.Copy(numbered.Header(), req.Header())
		return l.LogServiceClient.Append(ctx, numbered)
	}
	if t.session == 0 {
		resp, err = call(0)
	} else {
		resp, err = retrying(ctx, call)
	}
	return resp, attempt, err
}

func contextError(ctx context.Context) error {
	code := connect.CodeCanceled
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
	}
	return connect.NewError(code, ctx.Err())
}

// appender returns the shared stream. The first caller opens it.
func (l *sharedLog) appender() *Appender {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stream == nil || l.stream.hasEnded() {
		l.stream = newAppender(context.Background(), l.LogServiceClient, l.session, false)
	}
	return l.stream
}

// close ends the stream when all its calls are answered, and then calls then. If there are no such calls, the
// stream has ended when close returns.
func (l *sharedLog) close(then func()) {
	l.mu.Lock()
	stream := l.stream
	l.stream = nil
	l.mu.Unlock()
	end := func() {
		if stream != nil {
			_ = stream.Close(context.Background()) // the calls on the stream have returned the error
		}
		then()
	}
	if l.inFlight.Load() > 0 {
		go end()
		return
	}
	end()
}
