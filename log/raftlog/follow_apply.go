package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// fetchRecords and fetchBytes limit how many of the fetched records are applied at once.
const (
	fetchRecords = 1024
	fetchBytes   = 1 << 20
)

func (w *worker) follow(ctx context.Context) {
	for {
		err := w.source.Follow(ctx, func(records []log.Record) error { return w.applyFetched(ctx, records) })
		if ctx.Err() != nil || w.log.Err() != nil {
			return
		}
		w.log.config.Logger.Warn("cannot follow the log; the state does not change until the next try succeeds", "revision", w.log.View().Revision(), "error", err)
		if !w.log.sleep(followRetry) {
			return
		}
	}
}

// applyFetched applies records from the source. Before that, it fetches missing ones. Records that
// are already here must be the same.
func (w *worker) applyFetched(ctx context.Context, records []log.Record) error {
	head, chain := w.head()
	first, last := records[0].Revision, &records[len(records)-1]
	switch {
	case last.Revision <= head:
		known := last.Revision == head
		if !known && !w.standIn && !w.log.disk.Stalled() {
			kept, err := w.log.history.Record(ctx, last.Revision)
			chain, known = kept.Chain, err == nil
		}
		if known && chain != last.Chain {
			w.log.fail(w.divergedError(last.Revision))
		}
		return w.log.Err()
	case first <= head:
		records = records[head+1-first:]
	case first > head+1:
		if err := w.fetch(ctx, head+1, first-1); err != nil {
			return err
		}
		return w.applyFetched(ctx, records)
	}
	return w.apply(records)
}

func (w *worker) divergedError(at log.Revision) error {
	return &log.CorruptError{Revision: at, What: fmt.Sprintf(
		"the voters have a different event there: their log was restored from a copy, or belongs to another cluster; move %s away, so that the node takes the voters' log", w.log.config.Dir)}
}

// fetch reads and applies records. If they are no longer kept, it takes a later state.
func (w *worker) fetch(ctx context.Context, first, last log.Revision) error {
	var batch []log.Record
	size := 0
	err := w.source.Read(ctx, first, last, func(r log.Record) error {
		r.Event = bytes.Clone(r.Event)
		batch, size = append(batch, r), size+len(r.Event)
		if len(batch) < fetchRecords && size < fetchBytes {
			return nil
		}
		full := batch
		batch, size = nil, 0
		return w.apply(full)
	})
	if err == nil && len(batch) > 0 {
		err = w.apply(batch)
	}
	if errors.Is(err, log.ErrCompacted) {
		err = w.fetchState(ctx)
	}
	if head, _ := w.head(); err == nil && head < last {
		err = fmt.Errorf("the voter's log ends at revision %d, want %d", head, last)
	}
	return err
}

// apply applies records after the head. An error stops the log.
func (w *worker) apply(records []log.Record) error {
	before, chain := w.head()
	if err := w.applyRecords(records); err != nil {
		w.log.fail(err)
		return err
	}
	view, size := w.state.View(), 0
	for i := range records {
		size += recordBytes + len(records[i].Event)
	}
	w.store(view, size, func() error {
		err := w.appendHistory(before, chain, records)
		w.maybeCheckpoint(view, records)
		return err
	})
	if err := w.log.Err(); err != nil {
		return err
	}
	w.log.publish(view, records)
	return nil
}

// maybeCheckpoint requests a checkpoint of a view if a start would otherwise have to replay many
// records.
func (w *worker) maybeCheckpoint(view fsm.View, records []log.Record) {
	w.events += uint64(len(records))
	for i := range records {
		w.bytes += uint64(len(records[i].Event))
	}
	if c := &w.log.config; w.events < c.SnapshotThreshold && w.bytes < c.SnapshotBytes {
		return
	}
	select {
	case w.checkpointDue <- view:
		w.events, w.bytes = 0, 0
	default: // the last one is still being written
	}
}

// applyRecords applies records to the state, and compares the results with those of the voter.
func (w *worker) applyRecords(records []log.Record) error {
	for i := range records {
		theirs := &records[i]
		ours, result, err := w.state.Apply(theirs.Event)
		if err != nil {
			return err
		}
		if ours.Revision != theirs.Revision || ours.Chain != theirs.Chain || ours.Outcome != theirs.Outcome || ours.TimeNS != theirs.TimeNS {
			return &log.CorruptError{Revision: theirs.Revision, What: fmt.Sprintf(
				"on the voters it has outcome %d, time %d and chain value %.8s, but here outcome %d (%s), time %d and chain value %.8s; "+
					"upgrade this node to the voters' version or, if it already has that, move %s away, so that the node takes the voters' log",
				theirs.Outcome, theirs.TimeNS, theirs.Chain, result.Outcome, result.Reason, ours.TimeNS, ours.Chain, w.log.config.Dir)}
		}
	}
	return nil
}

// appendHistory appends the records after a revision to the history. If the disk is full, it leaves them out, because
// the state must still be updated. Backfill fetches them when there is space.
func (w *worker) appendHistory(before log.Revision, chain log.Hash, records []log.Record) error {
	l := w.log
	last, _ := l.history.Last()
	err := l.CheckSpace()
	if err == nil && last < before {
		if err = l.history.Skip(before, chain); err == nil {
			w.events = l.config.SnapshotThreshold // write a checkpoint, because no replay can cross the gap
			l.backfill.due.wake()
		}
	}
	if err == nil {
		err = l.appendHistory(records)
	}
	if err = wrapDiskError(err); !errors.Is(err, log.ErrNoSpace) {
		return err
	}
	if last == before {
		l.config.Logger.Warn("cannot store records; they will be fetched later, and the state is still updated", "error", err)
	}
	return nil
}

// writeCheckpoints writes the checkpoints with which the next start begins.
func (w *worker) writeCheckpoints(ctx context.Context) {
	for {
		select {
		case view := <-w.checkpointDue:
			if err := w.log.checkpoint(view); err != nil {
				w.log.config.Logger.Warn("cannot write a checkpoint, so a restart takes longer; trying again with the next one", "error", err)
			}
		case <-ctx.Done():
			return
		}
	}
}

// checkpoint writes a state, after making the records before it durable.
func (l *Log) checkpoint(view fsm.View) error {
	err := l.CheckSpace()
	if err == nil {
		err = l.history.SyncTo(view.Revision())
	}
	if err != nil || view.Revision() == 0 {
		return err
	}
	return l.writeCheckpoint(view, l.Sparing)
}
