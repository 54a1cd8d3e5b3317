package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
)

// round asks each source once for the records that the history lacks.
type round struct {
	*Log
	asked    int
	fetched  bool                 // a source has given records
	failures []error              // of the sources that have not answered, or of the disk
	refusals []error              // of those that lack records which they have not deleted
	deleted  map[log.Revision]int // how many have deleted the last revision of a missing range

	base *fsm.View // the oldest state of the current source; nil until it is needed
}

// ask fetches all missing records that a source has, newest first.
func (r *round) ask(ctx context.Context, source Source) {
	r.asked, r.base = r.asked+1, nil
	refused := map[log.Revision]bool{}
	for {
		first, last, inserted := r.nextRange(refused)
		if last == 0 {
			return
		}
		first, err := r.fetchEnd(ctx, source, first, last)
		if err == nil {
			r.fetched = true
			inserted(first)
			continue
		}
		err = fmt.Errorf("fetch revision %d and those before it: %w", last, err)
		switch refused[last] = true; {
		case errors.Is(err, log.ErrCompacted):
			r.deleted[last]++
		case errors.Is(err, log.ErrCorrupt):
			r.refusals = append(r.refusals, err)
		default:
			r.failures = append(r.failures, err)
			return
		}
	}
}

// nextRange returns the newest missing range whose last revision was not refused; last is 0 if there is none. inserted
// must get the first revision that was then inserted.
func (r *round) nextRange(refused map[log.Revision]bool) (first, last log.Revision, inserted func(log.Revision)) {
	for _, gap := range r.history.Gaps() {
		if !refused[gap.Last] {
			return gap.First, gap.Last, func(log.Revision) {}
		}
	}
	wanted, resumes := r.olderWanted()
	last = r.First() - 1
	if !wanted || refused[last] {
		return 0, 0, nil
	}
	return 1, last, func(first log.Revision) { r.unlessResumed(resumes, func() { r.older.reached = first }) }
}

// fetchEnd inserts records from the end of a range as one segment, and returns the first of them. If the source has a
// gap in the range too, it tries half as many.
func (r *round) fetchEnd(ctx context.Context, source Source, first, last log.Revision) (log.Revision, error) {
	most := log.Revision(max(1, cmp.Or(r.config.SegmentBytes, 64<<20)>>10))
	for first = max(first, last-min(last, most)+1); ; first += (last - first + 1) / 2 {
		if err := r.CheckSpace(); err != nil {
			return 0, err
		}
		if _, err := chainAt(ctx, source, last); err != nil {
			return 0, err
		}
		if err := r.fetchBase(ctx, source); err != nil {
			return 0, err
		}
		first = max(first, r.base.Revision()+1)
		if first > last {
			return 0, log.ErrCompacted
		}
		err := r.fetchRange(ctx, source, first, last)
		if errors.Is(err, log.ErrCompacted) { // its retention has gone on
			r.base = nil
		}
		if err == nil || first == last {
			return first, err
		}
	}
}

// chainAt returns the chain value of a source's record.
func chainAt(ctx context.Context, source Source, revision log.Revision) (chain log.Hash, err error) {
	err = source.Read(ctx, revision, revision, func(r log.Record) error {
		chain = r.Chain
		return nil
	})
	if err == nil && chain.IsZero() {
		err = fmt.Errorf("the voter has not reached revision %d", revision)
	}
	return chain, err
}

// fetchBase fetches the oldest state that the source has.
func (r *round) fetchBase(ctx context.Context, source Source) error {
	if r.base != nil {
		return nil
	}
	from, err := source.Oldest(ctx)
	if err != nil {
		return err
	}
	defer from.Close()
	state, err := replay.ReadSnapshot(from)
	if err != nil {
		return fmt.Errorf("read the voter's oldest state: %s", err.Error()) // it says nothing about the records
	}
	r.base = new(state.View())
	return nil
}

// fetchRange fetches records from the source and inserts them into the gap of the history. If they follow the
// source's oldest state, it keeps that as a checkpoint.
func (r *round) fetchRange(ctx context.Context, source Source, first, last log.Revision) (err error) {
	before, atBase := r.base.Chain(), first == r.base.Revision()+1
	if !atBase {
		before, err = chainAt(ctx, source, first-1)
		if err != nil {
			return err
		}
	}
	keepBase := atBase && !slices.Contains(r.history.Checkpoints(), first-1)
	err = r.history.Insert(first, last, before, func(add func(log.Record) error) error {
		unchecked := 0
		err := source.Read(ctx, first, last, func(record log.Record) error {
			unchecked += len(record.Event)
			if unchecked > fetchBytes {
				unchecked = 0
				if err := r.CheckSpace(); err != nil {
					return err
				}
			}
			return add(record)
		})
		if err == nil && keepBase {
			err = r.checkpoint(*r.base)
		}
		return err
	})
	if err != nil && keepBase { // it may be of another log
		err = errors.Join(err, r.history.RemoveCheckpoint(first-1))
	}
	return err
}
