package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// Lost is a range of records that cannot be read.
type Lost struct {
	First, Last log.Revision
	// Err is a *log.CorruptError with the place and the remedy.
	Err error
}

// Lost returns the ranges that are known to be lost, sorted. Open and the last Check have
// found them. Reading any of these records fails. Those that are Awaited are not lost.
func (h *History) Lost() []Lost {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.DeleteFunc(slices.Clone(h.lost), h.awaitedLocked)
}

// addLost records a lost range.
func (h *History) addLost(first, last log.Revision, err error) {
	if first > last {
		return
	}
	l := Lost{first, last, err}
	h.mu.Lock()
	h.lost = append(h.lost, l)
	slices.SortFunc(h.lost, byFirst)
	awaited := h.awaitedLocked(l)
	h.mu.Unlock()
	if awaited {
		h.logger.Info("the history lacks records, which this node will fetch from others", "first", first, "last", last)
	} else {
		h.logLost(l)
	}
}

func (h *History) logLost(l Lost) {
	h.logger.Error("a part of the history is lost; the rest can still be read", "first", l.First, "last", l.Last, "error", l.Err)
}

func byFirst(a, b Lost) int { return cmp.Compare(a.First, b.First) }

// addLostEnd records that the history ends too early.
func (h *History) addLostEnd(damage error) {
	h.damage = damage
	h.logger.Error("the history is damaged; everything before the damage can be read", "error", damage)
}

// openDamaged keeps the last segment unchanged, like a sealed one, because the bytes at
// seg.end are neither a record nor an incomplete write. Valid records after the damage can
// still be read, and new ones go to the next segment.
func (h *History) openDamaged(f *os.File, seg *segment, size int64, chain log.Hash, problem string) error {
	at := seg.end
	err := walkValidRecords(f, at, size, seg.next, func(r *log.Record, offset int64, after bool) {
		if after {
			h.addLost(seg.next, r.Revision-1, seg.corrupt(at, seg.next, fmt.Sprintf(
				"%s, but there is a valid record of revision %d at offset %d, so this is not an incomplete write", problem, r.Revision, offset)))
		}
		seg.next, chain, at, problem = r.Revision+1, r.Chain, offset+int64(recordSize(r)), "there is no record here"
	})
	if err != nil {
		return err
	}
	return h.sealUnchanged(f, seg, chain)
}

// openWithoutHeader is openDamaged for a segment with an invalid header, which cannot be read at all. If it contains
// records, they are lost, and the segment keeps its name. Otherwise it is renamed.
func (h *History) openWithoutHeader(f *os.File, seg *segment, first log.Revision, size int64, cause error) error {
	seg.first, seg.next, seg.unreadable = first, first, cause
	var chain log.Hash
	err := walkValidRecords(f, headerSize, size, first, func(r *log.Record, _ int64, _ bool) { seg.next, chain = r.Revision+1, r.Chain })
	if err != nil {
		return err
	}
	if seg.next > first {
		h.addLost(first, seg.next-1, cause)
		return h.sealUnchanged(f, seg, chain)
	}
	if h.readOnly {
		err = h.openPrevious(first)
	} else {
		err = errors.Join(f.Close(), h.renameDamaged(seg, cause))
	}
	h.addLostEnd(cause)
	return err
}

// damagedSuffix is added to the name of a segment without valid records.
const damagedSuffix = ".damaged"

// renameDamaged renames a segment without valid records, so that a new one can begin with its
// revision.
func (h *History) renameDamaged(seg *segment, cause error) error {
	aside := seg.path + damagedSuffix
	h.logger.Error("renamed a history segment without valid records", "segment", seg.path, "as", aside, "error", cause)
	if err := errors.Join(os.Rename(seg.path, aside), durable.SyncDir(h.dir)); err != nil {
		return err
	}
	return h.openPrevious(seg.first)
}

// sealUnchanged seals a segment without changing it.
func (h *History) sealUnchanged(f *os.File, seg *segment, chain log.Hash) error {
	if !h.readOnly {
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	seg.end, seg.indexed, seg.marks = 0, false, nil
	h.chain = chain
	h.segments = append(h.segments, seg)
	return nil
}

// Skip continues the history after a revision with the given chain value, although the
// records before it are missing. They count as lost, unless they are awaited (AwaitGaps).
func (h *History) Skip(to log.Revision, chain log.Hash) error {
	h.appending.Lock()
	defer h.appending.Unlock()
	last, _ := h.Last()
	if to <= last {
		return nil
	}
	h.mu.RLock()
	var before *segment
	if n := len(h.segments); n > 0 {
		before = h.segments[n-1]
	}
	h.mu.RUnlock()
	lost := &log.CorruptError{Revision: last + 1, What: fmt.Sprintf("history %s ends before revision %d; %s", h.dir, last+1, remedyMissing)}
	if before == nil {
		return h.skipInEmpty(to, chain, lost)
	}
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if err := h.syncLocked(); err != nil {
		return err
	}
	h.addLost(last+1, to, lost) // first, so that nobody sees a gap that is not listed
	if _, err := h.createSegment(to+1, chain); err != nil {
		h.removeLost([]Lost{{First: last + 1, Last: to}})
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	h.synced = to
	h.mu.Lock()
	before.next = to + 1
	h.chain = chain
	h.mu.Unlock()
	return nil
}

// skipInEmpty does the work of Skip in an empty history. The floor remembers the loss.
func (h *History) skipInEmpty(to log.Revision, chain log.Hash, lost error) error {
	first := max(h.floor, 1)
	if err := h.setFloor(first); err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	if err := h.Begin(to, chain); err != nil {
		return err
	}
	h.addLost(first, to, lost)
	return nil
}

// remedyMissing says what an operator can do about missing records.
const remedyMissing = "restore the files of the history from a copy of the directory"

// Check reads every record, and replaces the list of lost records with its result: records
// with a wrong checksum, missing ones, and those that do not belong to the chain. A segment
// of another chain is not read any more. Appends and reads may run at the same time. The
// error comes from ctx or the disk.
func (h *History) Check(ctx context.Context) error {
	h.mu.Lock()
	last := h.lastLocked()
	h.inserted = nil
	h.mu.Unlock()
	c := checker{h: h, revision: h.First()}
	for c.revision <= last {
		if err := c.readSpan(ctx, last); err != nil {
			return err
		}
	}
	c.excludeForeign()
	slices.SortFunc(c.lost, byFirst)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.lost {
		if l.Last < h.segments[0].first { // lost by a Skip at the beginning
			c.lost = append([]Lost{l}, c.lost...)
		} else if l.First > last { // lost by a Skip during the check
			c.lost = append(c.lost, l)
		}
	}
	h.lost = without(c.lost, h.inserted)
	return nil
}

// checker is the state of a Check.
type checker struct {
	h        *History
	revision log.Revision
	seg      *segment // segment of the previous record
	chain    log.Hash // chain value at the previous revision, if known
	known    bool
	lost     []Lost
	bounds   []segmentBoundary
}

// segmentBoundary is the place between two segments.
type segmentBoundary struct {
	before, after *segment
	chain         log.Hash // chain value at the end of before
}

// skipLost records that records are lost, and continues after them.
func (c *checker) skipLost(next log.Revision, err error) {
	if n := len(c.lost); n > 0 && c.lost[n-1].Last+1 == c.revision {
		c.lost[n-1].Last = next - 1
	} else {
		c.lost = append(c.lost, Lost{c.revision, next - 1, err})
	}
	c.revision, c.known = next, false
}

// readSpan reads until a record is lost, or up to last.
func (c *checker) readSpan(ctx context.Context, last log.Revision) error {
	cursor, err := c.h.uncheckedCursor(c.revision)
	if errors.Is(err, log.ErrCompacted) { // deleted meanwhile
		c.revision, c.known = c.h.First(), false
		return nil
	}
	if err != nil {
		return err
	}
	defer cursor.Close()
	for c.revision <= last {
		if err := ctx.Err(); err != nil {
			return err
		}
		r, err := cursor.next()
		switch {
		case errors.Is(err, log.ErrCorrupt) && cursor.outdated():
			return nil
		case errors.Is(err, log.ErrCorrupt):
			c.skipLost(c.h.nextPossible(c.revision), err)
			return nil
		case errors.Is(err, io.EOF), errors.Is(err, log.ErrCompacted):
			c.revision, c.known = max(c.revision+1, c.h.First()), false
			return nil
		case err != nil:
			return err
		}
		seg := cursor.seg
		if r.Revision == seg.first {
			if c.known {
				c.bounds = append(c.bounds, segmentBoundary{c.seg, seg, c.chain})
			}
			c.chain, c.known = seg.before, true
		}
		if want := log.Next(c.chain, log.Leaf(r.Event)); c.known && want != r.Chain {
			// The record's checksum is right, so the wrong chain value was written, not damaged later.
			c.exclude(seg, seg.corrupt(cursor.at, r.Revision, fmt.Sprintf("chain value is %s and should be %s", r.Chain, want)))
			return nil
		}
		c.seg, c.chain, c.known = seg, r.Chain, true
		c.revision++
	}
	return nil
}

// excludeForeign excludes segments of another chain. The last segment belongs to this log,
// because the state continues from it. If two neighbours do not fit, the earlier one is
// foreign.
func (c *checker) excludeForeign() {
	var other *segment
	for _, b := range slices.Backward(c.bounds) {
		if continues := b.chain == b.after.before; continues != (b.after == other) {
			continue
		}
		other = b.before
		err := other.corrupt(0, other.first, fmt.Sprintf("it ends with chain %s, but the segment after it continues %s: it belongs to another log", b.chain, b.after.before))
		c.exclude(other, err)
	}
}

// exclude excludes a segment from all reads, and continues after it.
func (c *checker) exclude(seg *segment, err error) {
	c.lost = slices.DeleteFunc(c.lost, func(l Lost) bool { return l.First >= seg.first && l.Last < seg.next })
	c.lost = append(c.lost, Lost{seg.first, seg.next - 1, err})
	c.revision, c.known = seg.next, false
	h := c.h
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.segments, seg); i >= 0 && i < len(h.segments)-1 { // it may have been packed or deleted meanwhile
		h.segments[i] = &segment{path: seg.path, header: seg.header, next: seg.next, unreadable: err, exported: seg.exported}
	}
}

// nextPossible returns the first revision after a lost one that may be valid.
func (h *History) nextPossible(revision log.Revision) log.Revision {
	seg, next, _ := h.segmentOf(revision)
	switch {
	case seg == nil:
		return revision + 1
	case seg.unreadable != nil:
		return next
	}
	seg.mu.Lock()
	defer seg.mu.Unlock()
	if !seg.indexed || seg.end != 0 && seg.version == versionPlain {
		return revision + 1 // the segment is written to, so its marks say nothing about damage
	}
	for _, m := range seg.marks {
		if m.revision > revision {
			return m.revision
		}
	}
	return next
}
