package retention

import (
	"context"
	"time"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// ageStep is how long a record may stay beyond an age limit, if its segment also has younger ones. Each step writes
// that segment again, and a checkpoint.
func ageStep(maxAge time.Duration) time.Duration { return min(max(maxAge/16, time.Second), time.Hour) }

// firstYoung returns the first revision of a segment that is not too old, or the revision after the segment. All nodes
// use the same steps, so their histories begin with the same revision.
func (k *Keeper) firstYoung(ctx context.Context, s history.Segment, now time.Time, maxAge time.Duration) (log.Revision, error) {
	view := k.Log.View()
	limitNS := now.Add(-maxAge).Truncate(ageStep(maxAge)).UnixNano()
	low, high := s.First, min(s.Last, view.Revision())+1
	for middle := low; low < high; middle = low + (high-low)/2 { // usually the first record is young
		r, err := k.Past.Record(ctx, middle)
		if err != nil {
			return s.First, ignoreLost(err)
		}
		if view.LatestNS(middle, r.TimeNS) < limitNS {
			low = middle + 1
		} else {
			high = middle
		}
	}
	return low, nil
}
