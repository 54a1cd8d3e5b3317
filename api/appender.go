package api

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protowire"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// appenderWindow is how many unanswered groups an Appender has at most. With events of 256 bytes, they fill
// two Raft entries: the current one and the next.
const appenderWindow = 4096

// maxStreamMessage is the size limit for a message with several groups.
const maxStreamMessage = 1 << 20

// maxMessage is the largest message that an agent accepts.
const maxMessage = 16 << 20

// ErrAppenderClosed is returned for a group given to an Appender after Close.
var ErrAppenderClosed = errors.New("appender is closed")

// errNotSent is the error of a group that was not sent to the agent, or of which nothing was recorded.
var errNotSent = errors.New("not sent")

// Appender appends over one stream (LogService.AppendStream). It sends groups without waiting for earlier answers,
// and many groups share a message. It is safe for concurrent use. Groups get their revisions and their answers in the
// order of the calls to Begin.
//
// If the connection to the agent breaks, the Appender tries for a minute to connect again, and sends all
// unanswered groups again. Each group is recorded once, and in order.
type Appender struct {
	service varvev1connect.LogServiceClient
	session *session
	window  chan struct{} // a token for each group without an answer
	ended   chan struct{} // closed when no more answers will come
	ctx     context.Context
	cancel  context.CancelFunc
	// keepAlive makes the Appender connect again even if all groups have their answers.
	keepAlive bool

	mu       sync.Mutex
	unsent   []*PendingAppend // not sent yet, or to be sent again
	sent     []*PendingAppend // sent but unanswered; the reader removes them from the front
	closed   bool
	answered bool          // at least one group was answered
	cause    error         // why the Appender ended
	wake     chan struct{} // of capacity 1: send is not empty, or closed is set
}

// PendingAppend is a group that may not have its answer yet.
type PendingAppend struct {
	group          []byte // an encoded AppendRequest without the fields of ticket
	ids            []bool // which events have their own request ids; nil: none
	ticket         ticket
	callerNumbered bool // the caller has chosen session and number
	attempts       int
	done           chan struct{}
	answer         *varvev1.AppendAnswer
	err            error
}

// NewAppender opens a stream. It lives until Close, or until ctx ends.
func (c *Client) NewAppender(ctx context.Context) *Appender {
	return newAppender(ctx, c.shared.LogServiceClient, c.shared.session, true)
}

func newAppender(ctx context.Context, service varvev1connect.LogServiceClient, s *session, patient bool) *Appender {
	a := &Appender{
		service:   service,
		session:   s,
		window:    make(chan struct{}, appenderWindow),
		ended:     make(chan struct{}),
		wake:      make(chan struct{}, 1),
		keepAlive: patient,
	}
	a.ctx, a.cancel = context.WithCancel(ctx)
	go a.run()
	return a
}

// Append appends one atomic group and waits for its answer: a result for each event. Other goroutines' groups share
// the stream meanwhile. The error is a *connect.Error, the same as from LogService.Append.
func (a *Appender) Append(ctx context.Context, events ...*eventpb.Event) (*varvev1.AppendAnswer, error) {
	p, err := a.Begin(ctx, events...)
	if err != nil {
		return nil, err
	}
	return p.Wait(ctx)
}

// Begin sends one atomic group and does not wait for its answer. It blocks only while too many groups are unanswered.
func (a *Appender) Begin(ctx context.Context, events ...*eventpb.Event) (*PendingAppend, error) {
	return a.begin(ctx, &varvev1.AppendRequest{Events: events})
}

// BeginNumbered is like Begin, but the caller has opened the session and chooses the numbers. So a program
// that was killed can continue where it was. Numbers must increase; a group's events get consecutive numbers
// from first on. At most 4,096 events may be unanswered.
func (a *Appender) BeginNumbered(ctx context.Context, session, first uint64, events ...*eventpb.Event) (*PendingAppend, error) {
	return a.begin(ctx, &varvev1.AppendRequest{Events: events, Session: session, SessionSeq: first})
}

// begin encodes the group in the caller's goroutine. So callers do this work in parallel, and may use the
// events again when it returns.
func (a *Appender) begin(ctx context.Context, group *varvev1.AppendRequest) (*PendingAppend, error) {
	p := &PendingAppend{done: make(chan struct{}), callerNumbered: group.Session != 0}
	for i, e := range group.Events {
		if e.GetRequestId() != "" {
			if p.ids == nil {
				p.ids = make([]bool, len(group.Events))
			}
			p.ids[i] = true
		}
	}
	var err error
	if p.group, err = group.MarshalVT(); err != nil {
		return nil, err
	}
	if len(p.group) > maxMessage {
		return nil, connect.NewError(connect.CodeOutOfRange, fmt.Errorf("the group has %d bytes; the limit is %d", len(p.group), maxMessage))
	}
	select {
	case a.window <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-a.ended:
	}
	if !p.callerNumbered && !a.hasEnded() {
		if p.ticket, err = a.session.reserve(ctx, len(group.Events)); err != nil {
			<-a.window
			return nil, err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.closed:
		err = fmt.Errorf("%w: %w", ErrAppenderClosed, errNotSent)
	case a.cause != nil:
		err = fmt.Errorf("append stream ended: %w: %w", errNotSent, a.cause)
	}
	if err != nil {
		a.session.release(p.ticket)
		return nil, err
	}
	a.unsent = append(a.unsent, p)
	timing.Wake(a.wake)
	return p, nil
}

// Fields of AppendStreamRequest and AppendRequest.
const (
	fieldGroups     = 1
	fieldSession    = 2
	fieldSessionSeq = 3
)

// appendTo appends the group as it is encoded in an AppendStreamRequest.
func (p *PendingAppend) appendTo(b []byte) []byte {
	var space [2 * (1 + binary.MaxVarintLen64)]byte
	numbers := space[:0]
	if p.ticket.session != 0 {
		numbers = protowire.AppendVarint(protowire.AppendTag(numbers, fieldSession, protowire.VarintType), p.ticket.session)
		numbers = protowire.AppendVarint(protowire.AppendTag(numbers, fieldSessionSeq, protowire.VarintType), p.ticket.first)
	}
	b = protowire.AppendTag(b, fieldGroups, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(len(p.group)+len(numbers)))
	return append(append(b, p.group...), numbers...)
}

// repeatable returns whether the group may be sent again.
func (p *PendingAppend) repeatable() bool { return p.callerNumbered || p.ticket.session != 0 }

// Wait returns the answer to a group. If ctx ends first, or the agent stays away for too long, the group may
// or may not have been recorded.
func (p *PendingAppend) Wait(ctx context.Context) (*varvev1.AppendAnswer, error) {
	select {
	case <-p.done:
		return p.answer, p.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Close sends the remaining groups, waits for all answers and ends the stream. Its error is the reason why
// the stream broke, or the error of ctx.
func (a *Appender) Close(ctx context.Context) error {
	defer a.cancel()
	a.mu.Lock()
	a.closed = true
	timing.Wake(a.wake)
	a.mu.Unlock()
	select {
	case <-a.ended:
		if err := a.endCause(); !errors.Is(err, io.EOF) {
			return err
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// hasEnded returns whether the Appender has ended.
func (a *Appender) hasEnded() bool { return a.endCause() != nil }

func (a *Appender) endCause() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.cause
}

// run opens a new stream whenever one breaks, until Close, or until a new one would not help.
func (a *Appender) run() {
	defer a.cancel()
	var p backoff
	for {
		progress, err := a.runStream()
		if progress {
			p = backoff{}
		}
		a.requeue(err)
		switch {
		case a.ctx.Err() != nil:
			a.end(contextError(a.ctx))
			return
		case a.finished():
			a.end(io.EOF)
			return
		case !a.worthRetrying(err) || !p.wait(a.ctx, err):
			a.end(err)
			return
		}
	}
}

// finished returns whether Close was called and all groups are answered.
func (a *Appender) finished() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closed && len(a.unsent) == 0
}

// worthRetrying returns whether to open a new stream after err. If the agent could not be reached, that is so only if
// a sent group has no answer, or if a patient Appender has had an answer before.
func (a *Appender) worthRetrying(err error) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !errors.As(err, new(*DialError)) || a.keepAlive && a.answered ||
		slices.ContainsFunc(a.unsent, func(p *PendingAppend) bool { return p.attempts > 0 })
}

// requeue moves the unanswered groups of a broken stream back to the front of the queue.
func (a *Appender) requeue(cause error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	again := a.sent[:0]
	for _, p := range a.sent {
		if errors.As(cause, new(*DialError)) {
			p.attempts-- // it was not sent
		}
		if p.attempts > 0 && !p.repeatable() {
			a.complete(p, nil, fmt.Errorf("append stream ended before the answer: %w", cause))
			continue
		}
		again = append(again, p)
	}
	a.unsent, a.sent = append(again, a.unsent...), nil
}

// runStream opens a stream, writes and reads until it ends, and returns whether there was any answer.
func (a *Appender) runStream() (progress bool, err error) {
	ctx, cancel := context.WithCancel(a.ctx)
	stream := a.service.AppendStream(ctx)
	written := make(chan struct{})
	go func() {
		defer close(written)
		a.write(ctx, stream)
	}()
	for err == nil {
		var resp *varvev1.AppendStreamResponse
		if resp, err = stream.Receive(); err != nil {
			break
		}
		for _, answer := range resp.Answers {
			if err = a.handleAnswer(answer); err != nil {
				break
			}
			progress = true
		}
	}
	cancel()
	_ = stream.CloseResponse()
	<-written
	return progress, err
}

// next moves the groups of the next message from send to sent, and appends their bytes to b.
func (a *Appender) next(b []byte) (groups []byte, closed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := 0
	for n < len(a.unsent) && (n == 0 || len(b)+len(a.unsent[n].group) <= maxStreamMessage) {
		b = a.unsent[n].appendTo(b)
		a.unsent[n].attempts++
		n++
	}
	a.sent = append(a.sent, a.unsent[:n]...)
	left := copy(a.unsent, a.unsent[n:])
	clear(a.unsent[left:])
	a.unsent = a.unsent[:left]
	return b, a.closed
}

// write sends groups until Close, or until the stream ends. It checks ctx itself, because HTTP/2 does not
// notice the end of a context while a request is open.
func (a *Appender) write(ctx context.Context, stream *connect.BidiStreamForClient[varvev1.AppendStreamRequest, varvev1.AppendStreamResponse]) {
	defer func() { _ = stream.CloseRequest() }()
	var groups []byte
	for ctx.Err() == nil {
		var closed bool
		if groups, closed = a.next(groups[:0]); len(groups) == 0 {
			if closed {
				return
			}
			select {
			case <-a.wake:
			case <-ctx.Done():
				return
			}
			// An answer wakes many callers at once. Let them add their next groups first, so that these
			// groups share a message.
			runtime.Gosched()
			continue
		}
		msg := new(varvev1.AppendStreamRequest)
		msg.ProtoReflect().SetUnknown(groups) // the groups are encoded already; this adds them as the message's field
		if stream.Send(msg) != nil {
			return
		}
	}
}

// handleAnswer passes an answer to the oldest unanswered group. It returns an error, which ends the stream, if the
// log is not available.
func (a *Appender) handleAnswer(answer *varvev1.AppendAnswer) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.sent) == 0 {
		return connect.NewError(connect.CodeInternal, errors.New("append stream: the agent sent an answer without a request"))
	}
	p := a.sent[0]
	var err error
	if answer.Error != nil {
		if err = answerError(answer.Error); p.repeatable() && connect.CodeOf(err) == connect.CodeUnavailable {
			return err
		}
		answer = nil
	} else if !p.callerNumbered {
		err = a.session.resolveResults(p.ticket, p.attempts-1, answer.Results, func(i int) bool { return p.ids != nil && p.ids[i] })
	}
	a.sent[0] = nil
	a.sent, a.answered = a.sent[1:], true
	a.complete(p, answer, err)
	return nil
}

// complete completes a group with its answer.
func (a *Appender) complete(p *PendingAppend, answer *varvev1.AppendAnswer, err error) {
	if p.err = err; err == nil {
		p.answer = answer
	}
	if p.ticket.session != 0 {
		a.session.release(p.ticket)
	}
	p.group = nil
	close(p.done)
	<-a.window
}

// end completes all unanswered groups with an error.
func (a *Appender) end(cause error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cause = cause
	for _, p := range a.unsent {
		if p.attempts > 0 {
			a.complete(p, nil, fmt.Errorf("append stream ended before the answer: %w", cause))
		} else {
			a.complete(p, nil, fmt.Errorf("append stream ended: %w: %w", errNotSent, cause))
		}
	}
	a.unsent = nil
	close(a.ended)
}

// answerError converts an answer's error to the one that LogService.Append returns.
func answerError(e *varvev1.AppendError) error {
	err := connect.NewError(connect.Code(e.Code), errors.New(e.Message))
	for _, pe := range e.PolicyErrors {
		if d, derr := connect.NewErrorDetail(pe); derr == nil {
			err.AddDetail(d)
		}
	}
	return err
}
