package retention

import (
	"context"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// archiveSlack is how many times its limit a history may take while the archive lacks its oldest records. Without
// an end, a broken archive would fill the disk, and stop all appends.
const archiveSlack = 2

// spareUnarchived lowers first, the oldest revision that retention keeps, so that what the archive lacks stays.
func (k *Keeper) spareUnarchived(ctx context.Context, segments []history.Segment, first log.Revision) (log.Revision, error) {
	if k.Archived == nil {
		return first, nil
	}
	lacks := k.Archived() + 1
	if first <= lacks {
		return first, nil
	}
	first, err := k.keepFrom(ctx, segments, archiveSlack*k.MaxBytes, 0)
	if err != nil {
		return 0, err
	}
	if from := max(lacks, segments[0].First); first > from {
		k.Logger.Error("the history has twice its size limit, so retention deletes records that the archive lacks, or JetStream; "+
			"`varve status` says which and why",
			"from", from, "to", first-1)
	}
	for _, s := range segments {
		if s.First <= lacks {
			first = max(first, s.First)
		}
	}
	return first, nil
}
