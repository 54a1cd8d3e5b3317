package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

const (
	// After an error, backfillLoop waits for a time that doubles from minBackfillPause to maxBackfillPause.
	minBackfillPause, maxBackfillPause = 250 * time.Millisecond, 10 * time.Second
	// backfillEvery is how often it asks for lost records, which a voter may get back from a copy.
	backfillEvery = 30 * time.Second
	// olderPatience is how long readers wait for the older records of a silent voter, if another has answered.
	olderPatience = time.Minute
)

var errNoVoterKnown = errors.New("this node has not learned of other voters yet")

// backfiller fetches the records that the history lacks, for voters and workers alike.
type backfiller struct {
	due       signal        // wakes when the history lacks records again
	installed atomic.Uint64 // the revision of the last snapshot that a leader has sent

	mu       sync.Mutex // held during a round
	answered time.Time  // since when some voters answer, and none has given a record; or zero
}

// backfillLoop fetches what the history lacks, now and each time that records are missing again.
func (l *Log) backfillLoop() {
	ctx := l.untilStopped()
	backoff := timing.Backoff{First: minBackfillPause, Max: maxBackfillPause}
	for {
		due, wait := l.backfill.due.next(), backfillEvery
		_, err := l.backfillFrom(ctx, l.config.Sources) // the history reports what a refusal loses
		if err == nil {
			backoff.Reset()
		} else if ctx.Err() == nil && len(l.history.Awaited()) > 0 {
			l.config.Logger.Info("missing records could not be fetched yet; will try again", "error", err)
			wait = backoff.Next()
		}
		select {
		case <-due:
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

// Backfill fetches the records that the history lacks, newest first: those before its first
// snapshot, and those lost between its segments. It ends when the history goes back as far
// as the source's, or when retention removes records here. A log with Config.Sources, and
// each follower, does this by itself.
func (l *Log) Backfill(ctx context.Context, source Source) error {
	refusal, err := l.backfillFrom(ctx, slices.Values([]Source{source}))
	return cmp.Or(err, refusal)
}

// backfillFrom asks each source for all missing records, until none gives any more. If all have answered, the rest is
// lost. Otherwise it stays awaited, and the error says why. refusal says why a source lacks records that it has not deleted.
func (l *Log) backfillFrom(ctx context.Context, sources iter.Seq[Source]) (refusal, err error) {
	b := &l.backfill
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		last, _ := l.history.Last()
		_, resumes := l.olderWanted()
		r := &round{Log: l, deleted: map[log.Revision]int{}}
		for source := range sources {
			if !l.lacksRecords() {
				break
			}
			r.ask(ctx, source)
		}
		own := l.currentRaft()
		nobodyAskedForGap := r.asked == 0 && b.installed.Load() != 0 && len(l.history.Gaps()) > 0
		if nobodyAskedForGap && own != nil && own.State() != raft.Leader {
			r.failures = append(r.failures, errNoVoterKnown) // but one has sent the snapshot
		}
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case r.fetched: // an earlier source may have the records before these
			b.answered = time.Time{}
		case len(r.failures) == 0:
			return errors.Join(r.refusals...), r.settle(last, resumes)
		default:
			if len(r.failures) >= r.asked {
				b.answered = time.Time{}
			} else if b.answered.IsZero() {
				b.answered = time.Now()
			} else if time.Since(b.answered) > olderPatience {
				l.unlessResumed(resumes, func() { l.history.AwaitOlder(false) })
			}
			return nil, errors.Join(r.failures...)
		}
	}
}

func (l *Log) lacksRecords() bool {
	older, _ := l.olderWanted()
	return older || len(l.history.Gaps()) > 0
}

// settle ends the wait for the missing records up to a revision, after all sources have answered.
func (r *round) settle(last log.Revision, resumes int) (err error) {
	if err := r.dropBeforeDeleted(); err != nil {
		return err
	}
	if r.config.Sources != nil {
		r.history.AwaitGaps(last)
	}
	wanted, _ := r.olderWanted()
	r.unlessResumed(resumes, func() {
		if wanted && (r.asked == 0 || r.deleted[r.First()-1] < r.asked) { // a voter may get them back
			r.history.AwaitOlder(false)
		} else {
			err = r.markOlderComplete()
		}
	})
	return err
}

// dropBeforeDeleted lets the history begin after the gap that a leader's snapshot has left, if the retention of all
// sources has deleted the rest of that gap. A worker that was away for so long does the same.
func (r *round) dropBeforeDeleted() error {
	installed := log.Revision(r.backfill.installed.Load())
	for _, gap := range r.history.Gaps() {
		deletedEverywhere := r.asked != 0 && r.deleted[gap.Last] >= r.asked
		if !deletedEverywhere || gap.Last > installed || r.config.KeepHistory {
			continue
		}
		isAwaited := slices.ContainsFunc(r.history.Awaited(), func(l history.Lost) bool { return l.Last == gap.Last })
		if !isAwaited || !slices.Contains(r.history.Checkpoints(), gap.Last) {
			continue
		}
		if bounded, err := r.history.Bounded(); err != nil || !bounded {
			return err
		}
		from := r.First()
		if err := r.history.DropBefore(gap.Last + 1); err != nil {
			return fmt.Errorf("delete the records before revision %d: %w", gap.Last+1, err)
		}
		r.config.Logger.Info("the other voters have deleted records that this node has missed, so it has deleted its earlier ones",
			"from", from, "to", gap.Last)
		break
	}
	return nil
}
