package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/log"
)

const (
	// olderFile exists while records from before the first snapshot of the history must
	// still be fetched.
	olderFile = "older"
	// olderRetry is how long backfillLoop waits after an error.
	olderRetry = 10 * time.Second
)

// resumeHistoryAt continues the history after a state that does not follow its last record. The
// history never has a gap: its earlier records are dropped, and fetched again with
// everything else that is missing (Backfill). After a crash between any two steps,
// nearestState finds the checkpoint.
func (l *Log) resumeHistoryAt(view fsm.View) error {
	if view.Revision() == 0 {
		return nil
	}
	if err := errors.Join(l.history.WriteCheckpoint(view.Revision(), view.WriteSnapshot), l.markOlderMissing()); err != nil {
		return err
	}
	switch last, _ := l.history.Last(); {
	case last == 0:
		return l.history.Begin(view.Revision(), view.Chain())
	case last < view.Revision():
		return errors.Join(l.history.Skip(view.Revision(), view.Chain()), l.history.DropBefore(view.Revision()+1))
	}
	return nil
}

func (l *Log) markOlderMissing() error {
	return durable.Replace(filepath.Join(l.config.Dir, olderFile), 0o640, func(io.Writer) error { return nil })
}

func (l *Log) olderMissing() bool {
	_, err := os.Stat(filepath.Join(l.config.Dir, olderFile))
	return err == nil
}

func (l *Log) markOlderComplete() error {
	err := os.Remove(filepath.Join(l.config.Dir, olderFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// backfillLoop fetches what the history lacks, now and each time that records are lost again.
func (w *worker) backfillLoop(ctx context.Context) {
	for {
		err := w.log.Backfill(ctx, w.source)
		if err == nil {
			select {
			case <-w.gapFound:
			case <-ctx.Done():
				return
			}
			continue
		}
		if ctx.Err() != nil {
			return
		}
		w.log.config.Logger.Info("older records could not be fetched yet; will try again", "first", w.log.First(), "error", err)
		if !w.log.sleep(olderRetry) {
			return
		}
	}
}

// Backfill fetches the records that the history lacks, newest first: those before its first
// snapshot, and those lost between its segments. It ends when the history goes back as far
// as the source's, or when retention removes records here. A follower calls Backfill by
// itself. For a voter that was installed from another voter's snapshot, somebody must call
// it with a source.
func (l *Log) Backfill(ctx context.Context, source Source) error {
	l.backfillMu.Lock()
	defer l.backfillMu.Unlock()
	if _, _, lost := l.history.Gap(1); !lost && !l.olderMissing() {
		return nil
	}
	base, err := l.fetchOldestState(ctx, source)
	if err != nil {
		return fmt.Errorf("fetch older records: %w", err)
	}
	// The records are fetched in parts of this many. Each part becomes a segment of the
	// history.
	most := log.Revision(max(1, cmp.Or(l.config.SegmentBytes, 64<<20)>>10))
	for reached := l.First(); l.olderMissing() && l.First() <= reached && reached > base.Revision()+1; {
		first := base.Revision() + 1
		if reached-first > most {
			first = reached - most
		}
		if err := l.fetchRange(ctx, source, base, first, reached-1); err != nil && l.First() <= reached {
			return err
		}
		reached = first
	}
	for first, last, lost := l.history.Gap(base.Revision() + 1); lost; first, last, lost = l.history.Gap(base.Revision() + 1) {
		if last-first >= most {
			first = last - most + 1
		}
		if err := l.fetchRange(ctx, source, base, first, last); err != nil {
			return err
		}
	}
	return l.markOlderComplete()
}

// fetchOldestState fetches the oldest state that the source has. If this node will also fetch the records
// after it, it keeps the state as a checkpoint.
func (l *Log) fetchOldestState(ctx context.Context, source Source) (fsm.View, error) {
	r, err := source.Oldest(ctx)
	if err != nil {
		return fsm.View{}, err
	}
	defer r.Close()
	state, err := fsm.ReadSnapshot(r)
	if err != nil {
		return fsm.View{}, err
	}
	view := state.View()
	if view.Revision() > 0 && view.Revision()+1 < l.First() {
		err = l.checkpoint(view)
	}
	return view, err
}

// fetchRange fetches records from the source and inserts them into the gap of the history.
func (l *Log) fetchRange(ctx context.Context, source Source, base fsm.View, first, last log.Revision) error {
	err := l.CheckSpace()
	before := base.Chain()
	if err == nil && first > base.Revision()+1 {
		err = source.Read(ctx, first-1, first-1, func(r log.Record) error {
			before = r.Chain
			return nil
		})
	}
	if err == nil {
		err = l.history.Insert(first, last, before, func(add func(log.Record) error) error { return source.Read(ctx, first, last, add) })
	}
	if err != nil {
		return fmt.Errorf("fetch revisions %d to %d: %w", first, last, err)
	}
	return nil
}
