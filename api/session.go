package api

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// sessionWindow is the number of a session's newest events whose results the log remembers.
	sessionWindow = 4096
	// sessionIdle is how long a session may be unused before the client opens a new one. The log ends unused
	// sessions after a day.
	sessionIdle = time.Hour
	// retryFor is how long a client repeats an append whose answer got lost. A restarting agent is back by
	// then.
	retryFor = time.Minute
	// retryPause is the first pause between two attempts. It doubles up to maxRetryPause.
	retryPause    = 10 * time.Millisecond
	maxRetryPause = 500 * time.Millisecond
)

// session numbers the events of a client, so that they can safely be sent again. It is opened with the first
// event.
type session struct {
	log     varvev1connect.LogServiceClient
	opening chan struct{} // of capacity 1; held by the goroutine that opens a session

	mu       sync.Mutex
	id, next uint64
	used     time.Time
	disabled bool          // the agent's version does not support sessions
	inFlight []uint64      // the first number of each unanswered group, ascending
	freed    chan struct{} // closed when underway changes; nil if nobody waits
}

func newSession(log varvev1connect.LogServiceClient) *session {
	return &session{log: log, opening: make(chan struct{}, 1)}
}

// ticket is a session and the number of a group's first event in it. A group with the zero ticket must not be
// sent twice.
type ticket struct{ session, first uint64 }

// reserve returns the numbers for the next events. It waits if the oldest unanswered event would leave the
// session's window. The caller must call done after the answer.
func (s *session) reserve(ctx context.Context, events int) (ticket, error) {
	for {
		s.mu.Lock()
		now := time.Now()
		if s.disabled {
			s.mu.Unlock()
			return ticket{}, nil
		}
		if s.id == 0 || len(s.inFlight) == 0 && now.Sub(s.used) > sessionIdle {
			s.mu.Unlock()
			if err := s.open(ctx); err != nil {
				return ticket{}, err
			}
			continue
		}
		if len(s.inFlight) == 0 || s.next+uint64(events)-s.inFlight[0] <= sessionWindow {
			t := ticket{s.id, s.next}
			s.inFlight = append(s.inFlight, s.next)
			s.next, s.used = s.next+uint64(events), now
			s.mu.Unlock()
			return t, nil
		}
		if s.freed == nil {
			s.freed = make(chan struct{})
		}
		freed := s.freed
		s.mu.Unlock()
		select {
		case <-freed:
		case <-ctx.Done():
			return ticket{}, contextError(ctx)
		}
	}
}

// release records that a group will not be sent again.
func (s *session) release(t ticket) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.session != s.id {
		return
	}
	for i, first := range s.inFlight {
		if first != t.first {
			continue
		}
		if i == 0 {
			s.inFlight = s.inFlight[1:]
		} else {
			s.inFlight = append(s.inFlight[:i], s.inFlight[i+1:]...)
		}
		break
	}
	s.wake()
}

func (s *session) wake() {
	if s.freed != nil {
		close(s.freed)
		s.freed = nil
	}
}

// expire forgets a session that has ended in the log.
func (s *session) expire(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.id == id {
		s.id = 0
	}
}

// open opens a session, unless another goroutine has just done so.
func (s *session) open(ctx context.Context) error {
	s.mu.Lock()
	before := s.id
	s.mu.Unlock()
	select {
	case s.opening <- struct{}{}:
		defer func() { <-s.opening }()
	case <-ctx.Done():
		return contextError(ctx)
	}
	s.mu.Lock()
	opened := s.id != before || s.disabled
	s.mu.Unlock()
	if opened {
		return nil
	}
	var id uint64
	_, err := retrying(ctx, func(int) (*varvev1.AppendResponse, error) {
		resp, err := s.log.Append(ctx, connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{
			Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: clientName()}},
		}}}))
		if err != nil {
			return nil, err
		}
		if r := resp.Msg.Results; len(r) == 1 && r[0].Outcome == varvev1.Outcome_OUTCOME_APPLIED {
			id = r[0].Revision
		}
		return resp.Msg, nil
	})
	none := connect.CodeOf(err) == connect.CodeInvalidArgument || err == nil && id == 0
	if err != nil && !none {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id, s.next, s.used, s.disabled, s.inFlight = id, 1, time.Now(), none, nil
	s.wake()
	return nil
}

// clientName returns the name of this program for the event that opens a session.
func clientName() string {
	name := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' || r == '_' || r == '-' {
			return r
		}
		return '_'
	}, filepath.Base(os.Args[0]))
	return name[:min(len(name), 64)]
}

// retrying calls fn again if its answer got lost, for up to a minute. If the agent cannot be reached at the
// first attempt, it returns the error, since the agent did not get the call.
func retrying[T any](ctx context.Context, fn func(attempt int) (T, error)) (T, error) {
	var p backoff
	for attempt := 0; ; attempt++ {
		out, err := fn(attempt)
		if err == nil || attempt == 0 && errors.As(err, new(*DialError)) || !p.wait(ctx, err) {
			return out, err
		}
	}
}

// backoff decides whether to retry a call, and pauses between the attempts.
type backoff struct {
	since time.Time
	pause timing.Backoff
}

// wait waits before the next attempt. It returns false if the caller must not retry: the agent has answered with
// err, or the time is up.
func (p *backoff) wait(ctx context.Context, err error) bool {
	if ctx.Err() != nil || !isRetryable(err) {
		return false
	}
	if p.since.IsZero() {
		p.since = time.Now()
		p.pause = timing.Backoff{First: retryPause, Max: maxRetryPause}
	}
	if time.Since(p.since) > retryFor {
		return false
	}
	return p.pause.Sleep(ctx)
}

// isRetryable returns whether a call ended without an answer, or because the agent or the log is not available at
// the moment.
func isRetryable(err error) bool {
	return !connect.IsWireError(err) || connect.CodeOf(err) == connect.CodeUnavailable
}

// resolveResults changes the results of a group that was sent more than once to those of the first attempt. It
// returns an error if the session has ended.
func (s *session) resolveResults(t ticket, attempt int, results []*varvev1.AppendResult, own func(i int) bool) error {
	for i, r := range results {
		switch {
		case r.Outcome == varvev1.Outcome_OUTCOME_EXPIRED && t.session != 0:
			s.expire(t.session)
			if attempt == 0 {
				return fmt.Errorf("%w: %w", errNotSent, connect.NewError(connect.CodeAborted, errors.New("nothing was recorded: "+r.Reason)))
			}
			return connect.NewError(connect.CodeAborted, fmt.Errorf("it may or may not have been recorded: %s", r.Reason))
		case attempt > 0 && !own(i):
			restoreFirstOutcome(r)
		}
	}
	return nil
}

// restoreFirstOutcome changes the result of a repeated event to that of its first attempt.
func restoreFirstOutcome(r *varvev1.AppendResult) {
	if r.Outcome != varvev1.Outcome_OUTCOME_REPEAT {
		return
	}
	r.Outcome = varvev1.Outcome_OUTCOME_APPLIED
	if r.Reason != "" {
		r.Outcome = varvev1.Outcome_OUTCOME_REJECTED
	}
}
