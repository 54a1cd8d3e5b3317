package subscription

import (
	"context"
	"errors"
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// markEvery is how often a subscriber gets a mark, and how often the node asks whether it has lost its leader.
const markEvery = 2 * time.Second

// stuckMarks is for how many marks a subscriber waits for a record that the node lacks.
const stuckMarks = 3

// Log is the part of [log.Reader] that a Subscription reads.
type Log interface {
	Head() (log.Revision, log.Hash)
	Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error
}

// Sender is the transport to a subscriber. Its methods are never called at the same time.
type Sender interface {
	// Send may keep the message in a buffer until Flush.
	Send(*varvev1.Record) error
	Flush() error
}

// Subscription describes what one subscriber gets.
type Subscription struct {
	Log    Log
	After  log.Revision
	Filter Filter
	// Chain is the chain value at After. If it is nil, the marks begin after the first record.
	Chain *log.Hash
	// Epoch returns the node's epoch, for marks. If it is nil, the subscriber gets no marks.
	Epoch func() uint64
	// Lost is [LeaderWatch.Err]; nil if the node belongs to no cluster.
	Lost func() error
	// Lacks returns an error if Log.Subscribe waits for a committed record that the node does not have yet. Optional.
	Lacks func(context.Context, log.Revision) error
}

// Run sends records until ctx ends or something fails. If the node has lost its leader, the subscriber first gets
// all records that the node has. Then Run returns the error of Lost. If the next record does not come for some seconds,
// it returns that of Lacks.
func (s Subscription) Run(ctx context.Context, to Sender) error {
	r := &running{Subscription: s, to: to, revision: s.After}
	if s.Chain != nil {
		r.chain, r.chainKnown = *s.Chain, true
	}
	if err := r.mark(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ticked := make(chan error, 1)
	go func() {
		defer cancel()
		var err error
		for err == nil && timing.Sleep(ctx, markEvery) {
			err = r.tick(ctx)
		}
		ticked <- err
	}()
	err := s.Log.Subscribe(ctx, s.After, func(stored log.Record) error { return r.record(ctx, stored) })
	cancel()
	if cause := <-ticked; cause != nil && errors.Is(err, context.Canceled) {
		return cause
	}
	return err
}

// running is a Subscription with its position.
type running struct {
	Subscription

	mu         sync.Mutex // held while the Sender is in use
	to         Sender
	revision   log.Revision // the last record that the filter has seen
	chain      log.Hash     // at revision
	chainKnown bool
	batchEnd   log.Revision // the head when the current batch of records began
	buffered   bool         // the Sender has messages that it has not flushed
	stuck      int          // ticks before the head since the last record
}

// record passes on one record. Records that exist already share one Flush.
func (r *running) record(ctx context.Context, stored log.Record) error {
	m, err := r.Filter.Keep(ctx, stored)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if m != nil {
		if err := r.to.Send(m); err != nil {
			return err
		}
		r.buffered = true
	}
	r.revision, r.chain, r.chainKnown, r.stuck = stored.Revision, stored.Chain, true, 0
	if r.revision > r.batchEnd {
		r.batchEnd, _ = r.Log.Head()
	}
	if r.revision < r.batchEnd {
		return nil
	}
	return r.flush()
}

func (r *running) tick(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.mark(); err != nil {
		return err
	}
	if head, _ := r.Log.Head(); r.revision < head {
		r.stuck++
		if r.stuck >= stuckMarks && r.Lacks != nil {
			return r.Lacks(ctx, r.revision+1)
		}
	} else if r.Lost != nil {
		return r.Lost()
	}
	return nil
}

// mark sends the position, if the subscriber has asked for marks. It flushes in any case.
func (r *running) mark() error {
	if r.Epoch != nil && r.chainKnown {
		chain := r.chain
		head, _ := r.Log.Head()
		m := &varvev1.Record{Revision: uint64(r.revision), Chain: chain[:], Mark: &varvev1.Mark{Epoch: r.Epoch(), Head: uint64(head)}}
		if err := r.to.Send(m); err != nil {
			return err
		}
		r.buffered = true
	}
	return r.flush()
}

func (r *running) flush() error {
	if !r.buffered {
		return nil
	}
	r.buffered = false
	return r.to.Flush()
}
