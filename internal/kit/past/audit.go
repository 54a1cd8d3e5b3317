package past

import (
	"context"
	"fmt"
	"math"

	"github.com/varve-net/varve/log"
)

// Replayable returns the oldest revision whose state can be computed.
func (p *Past) Replayable() (log.Revision, error) {
	first := p.Log.First()
	if first <= 1 {
		return 0, nil
	}
	if all := p.checkpointsBefore(math.MaxUint64); len(all) > 0 {
		return all[len(all)-1], nil
	}
	return 0, fmt.Errorf("records begin at revision %d and there is no checkpoint to replay them from: %w", first, log.ErrCompacted)
}

// Oldest returns the same as Replayable. If no state can be computed, it returns the revision before
// the first record, and View returns the reason for that revision.
func (p *Past) Oldest() log.Revision {
	at, err := p.Replayable()
	if err != nil {
		return p.Log.First() - 1
	}
	return at
}

// Newest returns the revision of the newest record.
func (p *Past) Newest() log.Revision {
	head, _ := p.Log.Head()
	return head
}

// Near returns the newest revision up to at whose state can be read without a replay.
func (p *Past) Near(at log.Revision) log.Revision {
	if before := p.checkpointsBefore(at); len(before) > 0 {
		return before[0]
	}
	return p.Oldest()
}

// Read calls fn for each record from first to last.
func (p *Past) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return p.records.Read(ctx, first, last, fn)
}
