package history

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/log"
)

// SplitAt makes a segment begin with a revision, so that DropBefore can delete all records before it. The revision may
// be the one after the last record. Appends and reads may run at the same time, but not Pack.
func (h *History) SplitAt(ctx context.Context, first log.Revision) error {
	if err := h.sealIfItHas(first - 1); err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	seg, next, _ := h.segmentOf(first - 1)
	if seg == nil || next == first {
		return nil
	}
	before, err := h.Record(ctx, first-1)
	if err != nil {
		return err
	}
	// The old file keeps its end, which is no longer read.
	return h.Insert(first, next-1, before.Chain, func(add func(log.Record) error) error { return h.Read(ctx, first, next-1, add) })
}

// sealIfItHas begins a new segment if the last one has a revision.
func (h *History) sealIfItHas(revision log.Revision) error {
	if err := h.Sync(); err != nil { // then appends wait only for the few records since
		return err
	}
	h.appending.Lock()
	defer h.appending.Unlock()
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if seg, _, _ := h.segmentOf(revision); seg == nil || seg != h.segments[len(h.segments)-1] {
		return nil
	}
	if err := h.syncLocked(); err != nil {
		return err
	}
	last, chain := h.Last()
	_, err := h.createSegment(last+1, chain)
	return err
}
