package raftlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/varve-net/varve/log"
)

// forwardTimeout limits one call of Forward, because all later ones wait for it.
const forwardTimeout = 10 * time.Second

// route returns the requests that must be committed here. While another server is the leader, it passes this node's own
// requests to Forward. It also forwards later requests until all forwarded ones have their answer, to keep the order.
func (l *Log) route(batch []*request) []*request {
	leads := l.canCommit()
	if l.config.Forward == nil || leads && l.forwarding.idle() {
		return l.admitLate(batch)
	}
	batch = l.forwardOwn(batch)
	if leads {
		return l.admitLate(batch)
	}
	answerAll(batch, nil, log.ErrNotLeader) // Raft would reject them too, but not while it installs a snapshot
	return nil
}

// forwardOwn passes this node's own requests to Forward, and returns those that another node
// has forwarded here.
func (l *Log) forwardOwn(batch []*request) []*request {
	rest := batch[:0]
	for _, r := range batch {
		if r.forwarded {
			rest = append(rest, r)
			continue
		}
		r.queued = time.Now()
		if err := l.forwarding.put(r); err != nil {
			r.answer <- answer{err: err}
		}
	}
	return rest
}

// forwardAll commits requests with Forward, in order, until the log stops.
func (l *Log) forwardAll() {
	ctx := l.untilStopped()
	for {
		batch, ok := l.forwarding.take()
		if !ok {
			return
		}
		for batch = l.outage.answer(l.settle(ctx, batch)); len(batch) > 0; batch = l.outage.answer(batch) {
			n, each := forwardBatchSize(batch)
			l.forward(ctx, each, batch[:n])
			batch = batch[n:]
		}
		l.forwarding.answered()
	}
}

// awaitApplied waits until this node has applied what the leader committed, so that the client
// can read it here. It does not wait for ever, and not at all if the disk is full.
func (l *Log) awaitApplied(head log.Revision) {
	if l.refusalReason() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
	defer cancel()
	l.feed.wait(ctx, head, l.stopped)
}

// forwardBatchSize returns how many requests one call of Forward can contain: a group is sent alone,
// and independent events are sent together.
func forwardBatchSize(batch []*request) (n int, each bool) {
	for n < len(batch) && (batch[n].each || len(batch[n].events) == 1) {
		n++
	}
	return max(n, 1), n > 0
}

// forward commits requests on the leader, and answers them when this node has applied them
// too.
func (l *Log) forward(all context.Context, each bool, batch []*request) {
	ctx, cancel := context.WithTimeout(all, forwardTimeout)
	defer cancel()
	var events [][]byte
	for _, r := range batch {
		events = append(events, r.events...)
	}
	results, err := l.config.Forward(ctx, each, events)
	switch {
	case err != nil && ctx.Err() != nil:
		if !errors.Is(err, log.ErrUncertain) {
			err = fmt.Errorf("%w: %w", log.ErrUncertain, err)
		}
		l.outage = outage{err, time.Now()}
	case err == nil && len(results) != len(events):
		err = fmt.Errorf("%w: it answered %d of %d events", log.ErrUncertain, len(results), len(events))
	case err != nil && len(batch) > 1 && !errors.Is(err, log.ErrUncertain) && !errors.Is(err, log.ErrNotLeader):
		// The leader refuses a whole call even if it refuses only one event.
		l.forward(all, each, batch[:len(batch)/2])
		l.forward(all, each, batch[len(batch)/2:])
		return
	}
	if err != nil {
		answerAll(batch, nil, err)
		return
	}
	go func() {
		head := log.Revision(0)
		for _, r := range results {
			head = max(head, r.Head)
		}
		l.awaitApplied(head)
		answerAll(batch, results, nil)
	}()
}
