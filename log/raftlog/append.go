package raftlog

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Append implements log.Appender. It sets the time of each event to the current time, so
// the caller must not share events with others. In addition to the errors of the interface,
// it returns log.ErrTooLarge for a group that does not fit into one Raft entry,
// log.ErrInvalid for no events or a nil event, log.ErrClosed, or the error from Err if the
// log has stopped by itself.
func (l *Log) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	return l.append(ctx, false, events)
}

// AppendEach appends events that are independent of each other: each one is applied by
// itself. Either all or none are proposed, so none is durable before an earlier one.
func (l *Log) AppendEach(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	return l.append(ctx, true, events)
}

func (l *Log) append(ctx context.Context, each bool, events []*eventpb.Event) ([]log.Result, error) {
	r, err := l.put(ctx, each, events)
	if err != nil {
		return nil, fmt.Errorf("append: %w", err)
	}
	select {
	case a := <-r.answer:
		r.recycle()
		return a.unpack()
	case <-ctx.Done(): // the request may be dropped without an answer
		return r.ended(ctx)
	}
}

// AppendEncoded appends events that another node has received and encoded: as one group or,
// if each is true, each by itself. They keep their time, unless that is later than this
// node's time or more than ClockTolerance earlier. If this node is not the leader, the error wraps log.ErrNotLeader, because no
// event is forwarded twice.
func (l *Log) AppendEncoded(ctx context.Context, each bool, events [][]byte) ([]log.Result, error) {
	decoded := make([]*eventpb.Event, len(events))
	for i, b := range events {
		var err error
		if decoded[i], err = log.Unmarshal(b); err != nil {
			return nil, fmt.Errorf("append: event %d of the group: %w", i, err)
		}
	}
	r, err := l.request(ctx, decoded, true)
	if err == nil {
		r.each = each
		err = l.queue.put(r)
	}
	if err != nil {
		return nil, fmt.Errorf("append: %w", err)
	}
	return r.Wait(ctx)
}

// Propose implements log.Proposer. If the ctx of a group has ended before its turn, the
// group is not proposed.
func (l *Log) Propose(ctx context.Context, events ...*eventpb.Event) (log.Pending, error) {
	r, err := l.put(ctx, false, events)
	if err != nil {
		return nil, fmt.Errorf("append: %w", err)
	}
	return r, nil
}

// put adds events to the queue as a request.
func (l *Log) put(ctx context.Context, each bool, events []*eventpb.Event) (*request, error) {
	r, err := l.request(ctx, events, false)
	if err != nil {
		return nil, err
	}
	r.each = each
	return r, l.queue.put(r)
}

// Ready implements log.Pending.
func (r *request) Ready() bool { return len(r.answer) > 0 }

// Wait implements log.Pending.
func (r *request) Wait(ctx context.Context) ([]log.Result, error) {
	select {
	case a := <-r.answer:
		return a.unpack()
	default:
	}
	select {
	case a := <-r.answer:
		return a.unpack()
	case <-r.ctx.Done(): // the request may be dropped without an answer
		return r.ended(r.ctx)
	case <-ctx.Done():
		return r.ended(ctx)
	}
}

func (r *request) ended(ctx context.Context) ([]log.Result, error) {
	select {
	case a := <-r.answer: // prefer an existing answer
		return a.unpack()
	default:
		return nil, fmt.Errorf("append: %w", ctx.Err())
	}
}

func (a answer) unpack() ([]log.Result, error) {
	if a.err != nil {
		return nil, fmt.Errorf("append: %w", a.err)
	}
	return a.results, nil
}

// request encodes events and checks that they fit into one entry. Forwarded events already
// have a time.
func (l *Log) request(ctx context.Context, events []*eventpb.Event, forwarded bool) (*request, error) {
	c := &l.config
	if len(events) == 0 {
		return nil, fmt.Errorf("%w: no events", log.ErrInvalid)
	}
	if len(events) > c.MaxBatchEvents {
		return nil, fmt.Errorf("%d events in one group, but at most %d are allowed; use several groups: %w", len(events), c.MaxBatchEvents, log.ErrTooLarge)
	}
	r := newRequest(ctx)
	r.forwarded = forwarded
	r.needsAdmit = c.Admit != nil && !l.canCommit()
	now := c.Clock()
	for i, e := range events {
		if e == nil {
			return nil, fmt.Errorf("event %d of the group: %w: nil", i, log.ErrInvalid)
		}
		if !forwarded || e.TimeUnixNs > now || e.TimeUnixNs < now-int64(ClockTolerance) {
			e.TimeUnixNs = now
		}
		if c.Admit != nil && !r.needsAdmit {
			if err := c.Admit(e); err != nil {
				return nil, fmt.Errorf("event %d of the group: %w", i, err)
			}
		}
		if err := r.add(e); err != nil {
			return nil, fmt.Errorf("event %d of the group: %w", i, err)
		}
	}
	if most := c.MaxBatchBytes - log.BatchOverhead; r.size > most {
		return nil, fmt.Errorf("a group of %d bytes, but at most %d are allowed; use several groups: %w", r.size, most, log.ErrTooLarge)
	}
	return r, ctx.Err()
}
