package logapi

import (
	"context"
	"errors"
	"io"
	"strings"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// streamWindowBytes and streamWindowGroups limit the unanswered groups of one stream. A group that is
	// larger than the window is handled alone.
	streamWindowBytes  = 8 << 20
	streamWindowGroups = 8192
	// groupBytes is the memory that a group needs in addition to its events.
	groupBytes = 256
)

// pendingGroup is an unanswered group.
type pendingGroup struct {
	pending log.Pending // nil if err is set
	err     error
	bytes   int64
}

// AppendStream reads groups in one goroutine and answers in another. It also returns when the server stops;
// the reading goroutine ends after that.
func (s *Service) AppendStream(ctx context.Context, stream *connect.BidiStream[varvev1.AppendStreamRequest, varvev1.AppendStreamResponse]) error {
	window := semaphore.NewWeighted(streamWindowBytes)
	groups := make(chan pendingGroup, streamWindowGroups)
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return answerGroups(ctx, stream, groups, window) })
	read := make(chan error, 1)
	go func() {
		defer close(groups)
		read <- s.readGroups(ctx, stream, groups, window)
	}()
	var err error
	select {
	case err = <-read:
	case <-ctx.Done():
		err = serving.ErrStopping
	}
	if werr := work.Wait(); werr != nil && !errors.Is(werr, context.Canceled) {
		return werr
	}
	return err
}

func (s *Service) readGroups(ctx context.Context, stream *connect.BidiStream[varvev1.AppendStreamRequest, varvev1.AppendStreamResponse], groups chan<- pendingGroup, window *semaphore.Weighted) error {
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if connect.CodeOf(err) == connect.CodeResourceExhausted {
			return middleware.ErrTooLarge(middleware.MaxRequestBytes)
		}
		if err != nil {
			return err
		}
		for _, group := range msg.Groups {
			u := pendingGroup{bytes: min(int64(group.SizeVT())+groupBytes, streamWindowBytes)}
			if err := window.Acquire(ctx, u.bytes); err != nil {
				return err
			}
			u.pending, u.err = s.propose(ctx, group)
			select {
			case groups <- u:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

func (s *Service) propose(ctx context.Context, group *varvev1.AppendRequest) (log.Pending, error) {
	events, err := s.group(ctx, group)
	if err != nil {
		return nil, err
	}
	p, err := s.Log.Propose(ctx, events...)
	if err != nil {
		return nil, apierr.FromLog(err)
	}
	if group.Session == 0 {
		return p, nil
	}
	return numberedGroup{p, s, events}, nil
}

// numberedGroup is a pending group whose events have numbers in a session.
type numberedGroup struct {
	log.Pending
	service *Service
	events  []*eventpb.Event
}

// Wait implements log.Pending.
func (g numberedGroup) Wait(ctx context.Context) ([]log.Result, error) {
	results, err := g.Pending.Wait(ctx)
	g.service.checkRepeats(ctx, g.events, results)
	return results, err
}

// answerGroups sends the answers in order. Each message has all answers that are ready.
func answerGroups(ctx context.Context, stream *connect.BidiStream[varvev1.AppendStreamRequest, varvev1.AppendStreamResponse], groups <-chan pendingGroup, window *semaphore.Weighted) error {
	var next pendingGroup
	more, drained := true, true
	for {
		if drained {
			select {
			case next, more = <-groups:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if !more {
			return nil
		}
		resp := &varvev1.AppendStreamResponse{}
		drained = false
		for {
			answer, err := next.answer(ctx)
			if err != nil {
				return err
			}
			resp.Answers = append(resp.Answers, answer)
			window.Release(next.bytes)
			select {
			case next, more = <-groups:
				if more && next.ready() {
					continue
				}
			default:
				drained = true
			}
			break
		}
		// Send the answers that are ready before waiting for more.
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
}

func (u pendingGroup) ready() bool { return u.err != nil || u.pending.Ready() }

// answer waits for the group's result. It returns an error only if the stream has ended.
func (u pendingGroup) answer(ctx context.Context) (*varvev1.AppendAnswer, error) {
	err := u.err
	if err == nil {
		var results []log.Result
		if results, err = u.pending.Wait(ctx); err == nil {
			answer := &varvev1.AppendAnswer{}
			answer.Results, answer.Head = convert.Results(results)
			return answer, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		err = apierr.FromLog(err)
	}
	out := &varvev1.AppendError{Code: uint32(connect.CodeOf(err)), Message: strings.ToValidUTF8(apierr.Message(err), "\uFFFD")}
	if ce := apierr.As(err); ce != nil {
		for _, d := range ce.Details() {
			if m, derr := d.Value(); derr == nil {
				if pe, ok := m.(*varvev1.PolicyError); ok {
					out.PolicyErrors = append(out.PolicyErrors, pe)
				}
			}
		}
	}
	return &varvev1.AppendAnswer{Error: out}, nil
}
