package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// retain deletes the oldest records that exceed the limits. The rest, which may be empty, begins
// with a checkpoint, so every revision that is kept can be computed:
//
//	segments  | dropped | dropped |   kept   |   kept   | written to |
//	                              ^ a checkpoint of the revision before
func (k *Keeper) retain(ctx context.Context) (bool, error) {
	if k.MaxAge == 0 && k.MaxBytes == 0 {
		return false, nil
	}
	h := k.Log.History()
	segments, err := h.Segments()
	if err != nil {
		return false, err
	}
	first, err := k.keepFrom(ctx, segments, k.MaxBytes, k.MaxAge)
	if err == nil {
		first, err = k.spareUnarchived(ctx, segments, first)
	}
	if err != nil || first <= h.First() {
		return false, err
	}
	if err := k.drop(ctx, first); err != nil {
		if errors.Is(err, log.ErrCorrupt) && first <= segments[0].Last {
			k.damaged[segments[0].First] = true
		}
		return true, fmt.Errorf("retention: delete revisions %d to %d: %w", h.First(), first-1, err)
	}
	return true, nil
}

// keepFrom returns the first revision to keep. The size limit spares the newest segment, the age limit no record.
func (k *Keeper) keepFrom(ctx context.Context, segments []history.Segment, maxBytes int64, maxAge time.Duration) (log.Revision, error) {
	checkpoints, err := k.checkpointBytes()
	if err != nil {
		return 0, err
	}
	keep := 0
	var bytes int64
	for i := len(segments) - 1; i >= 0; i-- {
		bytes += segments[i].Bytes
		for n := len(checkpoints) - 1; n >= 0 && checkpoints[n].at+1 >= segments[i].First; n-- {
			bytes += checkpoints[n].bytes
			checkpoints = checkpoints[:n]
		}
		if maxBytes > 0 && bytes > maxBytes {
			keep = i + 1
			break
		}
	}
	if keep = min(keep, len(segments)-1); keep < 0 {
		return 0, nil
	}
	if maxAge == 0 {
		return segments[keep].First, nil
	}
	now := k.ageNow()
	for i := keep; i < len(segments) && segments[i].First <= segments[i].Last; i++ {
		last, err := k.Past.Record(ctx, min(segments[i].Last, k.Log.View().Revision()))
		if errors.Is(err, log.ErrCorrupt) && !errors.Is(err, history.ErrNotFetched) {
			continue // a damaged segment has no age, and goes with the next one
		}
		if err != nil {
			return segments[keep].First, ignoreLost(err)
		}
		if last.TimeNS > now.UnixNano() {
			continue // a clock was ahead; the segment goes with the next one
		}
		if last.TimeNS >= now.Add(-maxAge).UnixNano() {
			break
		}
		if keep = i + 1; keep == len(segments) || last.Revision < segments[i].Last {
			return last.Revision + 1, nil
		}
	}
	if keep > 0 || k.damaged[segments[0].First] { // whole segments go first, since damage can prevent a split
		return segments[keep].First, nil
	}
	return k.firstYoung(ctx, segments[0], now, maxAge)
}

// drop deletes all records before a revision.
func (k *Keeper) drop(ctx context.Context, first log.Revision) error {
	h := k.Log.History()
	if !k.hasWholeCheckpoint(first-1) || first-1 < h.First() {
		view, err := k.Past.ViewOnce(ctx, first-1)
		if err != nil {
			return err
		}
		if err := k.write(view); err != nil {
			return err
		}
	}
	// After a restart, the log must not need a deleted record.
	if err := k.Log.Snapshot(ctx); err != nil {
		return err
	}
	from := h.First()
	if err := h.SplitAt(ctx, first); err != nil {
		return err
	}
	if err := h.DropBefore(first); err != nil {
		return err
	}
	k.Logger.Info("retention deleted the oldest records", "from", from, "to", first-1)
	return nil
}
