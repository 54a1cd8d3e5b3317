package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// View returns the state at the head, or at a revision just before it.
func (l *Log) View() fsm.View { return *l.view.Load() }

// Head implements log.Reader.
func (l *Log) Head() (log.Revision, log.Hash) { return l.feed.last() }

// First implements log.Reader. It returns 1 for an empty log.
func (l *Log) First() log.Revision { return l.history.First() }

// Changed is closed when the head changes. To follow the state: call Changed, then View,
// then wait for the channel.
func (l *Log) Changed() <-chan struct{} { return l.feed.next() }

// Wait returns when a revision has been applied: a View taken after that contains it. It
// returns an error if ctx ends or the log stops.
func (l *Log) Wait(ctx context.Context, revision log.Revision) error {
	if l.feed.wait(ctx, revision, l.stopped) {
		return nil
	}
	return fmt.Errorf("wait for revision %d: %w", revision, cmp.Or(ctx.Err(), l.Err()))
}

// Read implements log.Reader. It ends at the head.
func (l *Log) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	head, _ := l.Head()
	first, last = max(first, 1), min(last, head)
	stored, _ := l.history.Last()
	if last <= stored || first > last {
		return l.history.Read(ctx, first, last, fn)
	}
	// The disk hangs or is full. The newest records may still be in memory.
	if first <= stored {
		if err := l.history.Read(ctx, first, stored, fn); err != nil {
			return err
		}
	}
	var buf [1]log.Record
	for next := max(first, stored+1); next <= last; next++ {
		if n, _, _ := l.feed.from(next, buf[:]); n == 0 {
			return notStoredError(next)
		}
		if err := fn(buf[0]); err != nil {
			return err
		}
	}
	return nil
}

// notStoredError is the error for a committed revision after the end of the history.
type notStoredError log.Revision

func (e notStoredError) Error() string {
	return fmt.Sprintf("revision %d: this node could not store it yet; `varve status` says why, and other nodes have it", uint64(e))
}

func (notStoredError) Unwrap() error { return history.ErrNotFetched }

// ReadRecent is Read for records that were committed a moment ago. It takes them from memory
// if they are still there.
func (l *Log) ReadRecent(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	var buf [32]log.Record
	for first = max(first, 1); first <= last; {
		n, _, _ := l.feed.from(first, buf[:min(log.Revision(len(buf)-1), last-first)+1])
		if n == 0 {
			return l.Read(ctx, first, last, fn)
		}
		for _, r := range buf[:n] {
			if err := fn(r); err != nil {
				return err
			}
		}
		first += log.Revision(n)
	}
	return nil
}

// Committing reports whether this node, as the leader, is making appends durable. Changed is closed when that has
// succeeded. Work that can wait should leave the CPU to these appends.
func (l *Log) Committing() bool { return !l.flight.empty() }

// History returns the store of records and checkpoints. Callers may read it and maintain it
// (checkpoints, Pack, DropBefore), but must not append.
func (l *Log) History() *history.History { return l.history }

// Verify checks every record from a revision on, as history.Verify does.
func (l *Log) Verify(ctx context.Context, from log.Revision) error {
	return l.history.Verify(ctx, from)
}

// Snapshot writes a snapshot now and lets Raft compact its log. The log also does it by
// itself.
func (l *Log) Snapshot(ctx context.Context) error {
	if l.currentRaft() == nil { // a follower has its snapshots in the history
		return l.checkpoint(l.View())
	}
	if err := l.limitTrailing(); err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	err := l.await(ctx, l.currentRaft().Snapshot())
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	return nil
}

// subscribeBatch is how many records Subscribe copies from memory at once.
const subscribeBatch = 256

// Subscribe implements log.Reader. It returns log.ErrCompacted if the next revision is no
// longer kept, and the error of Err if the log stops. It waits for records that the node is still fetching.
func (l *Log) Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error {
	for {
		var failed error
		err := l.subscribe(ctx, after, func(r log.Record) error {
			after, failed = r.Revision, fn(r)
			return failed
		})
		if failed != nil || !errors.Is(err, history.ErrNotFetched) {
			return err
		}
		select {
		case <-time.After(fetchedEvery):
		case <-ctx.Done():
			return ctx.Err()
		case <-l.stopped:
			return l.Err()
		}
	}
}

// fetchedEvery is how often a subscriber looks whether its next record has been fetched.
const fetchedEvery = 200 * time.Millisecond

func (l *Log) subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error {
	buf := make([]log.Record, subscribeBatch)
	next := after + 1
	var cursor *history.Cursor
	defer func() {
		if cursor != nil {
			cursor.Close()
		}
	}()
	for {
		n, head, wait := l.feed.from(next, buf)
		if cursor != nil && (n > 0 || wait != nil) { // the subscriber has caught up with the feed
			cursor.Close()
			cursor = nil
		}
		switch {
		case n > 0:
			for _, r := range buf[:n] {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := fn(r); err != nil {
					return err
				}
				next++
			}
		case wait != nil:
			select {
			case <-wait:
			case <-ctx.Done():
				return ctx.Err()
			case <-l.stopped:
				return l.Err()
			}
		default:
			if cursor == nil {
				var err error
				if cursor, err = l.history.Cursor(next); err != nil {
					return err
				}
			}
			// Read history only up to the head that the feed returned. The feed may have the later records.
			for ; next <= head; next++ {
				if err := ctx.Err(); err != nil {
					return err
				}
				r, err := cursor.Next()
				if errors.Is(err, io.EOF) {
					return notStoredError(next)
				}
				if err != nil {
					return err
				}
				if err := fn(r); err != nil {
					return err
				}
			}
		}
	}
}
