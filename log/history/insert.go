package history

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// Insert adds records where the history has none: before the first segment, or where the
// records before another segment are lost. They come from elsewhere. So each one must
// continue the hash chain, from before to the value with which the next segment begins.
// They become a packed segment, which is created completely or not at all, even after a
// crash. Appends and reads may run at the same time.
//
//	before    |  lost or not here yet    | segment | last segment ~~~
//	after     |     inserted segment     | segment | last segment ~~~
func (h *History) Insert(first, last log.Revision, before log.Hash, read func(add func(log.Record) error) error) error {
	if h.readOnly {
		return fmt.Errorf("history %s: %w", h.dir, errReadOnly)
	}
	next, ok := h.segmentFrom(last + 1)
	if !ok || first == 0 || first > last {
		return fmt.Errorf("history %s: there is no segment directly after revisions %d to %d", h.dir, first, last)
	}
	seg := &segment{path: filepath.Join(h.dir, segmentName(first)), header: header{versionPacked, first, before}, next: last + 1}
	err := durable.Replace(seg.path, fileMode, func(w io.Writer) error {
		p, err := newPacker(w, seg.header)
		if err != nil {
			return err
		}
		if err := read(p.add); err != nil {
			return err
		}
		if p.next != seg.next || p.block.chain != next.before {
			return &log.CorruptError{Revision: last, What: fmt.Sprintf(
				"the given records end at revision %d with chain value %s; want those before revision %d, whose segment continues %s",
				p.next-1, p.block.chain, last+1, next.before)}
		}
		if err := p.close(); err != nil {
			return err
		}
		return h.keepIfDamaged(first, before)
	})
	if err != nil {
		return fmt.Errorf("history %s: revisions %d to %d: %w", h.dir, first, last, err)
	}
	return h.addInserted(seg)
}

// Gaps returns the ranges that Insert accepts for the lost and awaited revisions, the newest first. A range lies within
// one sealed segment, and goes to its end, also if only records in its middle are damaged.
func (h *History) Gaps() (gaps []Lost) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, l := range slices.Backward(h.lost) {
		i := slices.IndexFunc(h.segments, func(s *segment) bool { return s.first > l.Last })
		if i < 0 || h.segments[i].unreadable != nil {
			continue
		}
		if l.Last = h.segments[i].first - 1; i > 0 {
			l.First = max(l.First, h.segments[i-1].first)
		}
		gaps = append(gaps, l)
	}
	return gaps
}

// segmentFrom returns the segment that begins with a revision.
func (h *History) segmentFrom(first log.Revision) (*segment, bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, s := range h.segments {
		if s.first == first {
			return s, s.unreadable == nil
		}
	}
	return nil, false
}

// addInserted makes an inserted segment readable. If the segment before it has lost its
// end, that one is now read only up to the inserted one. If DropBefore has deleted later
// segments meanwhile, the new one is deleted too.
func (h *History) addInserted(seg *segment) error {
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if _, ok := h.segmentFrom(seg.next); !ok {
		return errors.Join(os.Remove(seg.path), durable.SyncDir(h.dir))
	}
	h.anchorOrLog(seg.first, seg.before)
	h.mu.Lock()
	segments := slices.Clone(h.segments)
	at := slices.IndexFunc(segments, func(s *segment) bool { return s.first >= seg.first })
	if segments[at].first == seg.first {
		segments[at] = seg
	} else {
		segments = slices.Insert(segments, at, seg)
	}
	if at > 0 {
		b := segments[at-1]
		segments[at-1] = &segment{path: b.path, header: b.header, next: seg.first, unreadable: b.unreadable}
	}
	added := Lost{First: seg.first, Last: seg.next - 1}
	h.segments, h.lost, h.inserted = segments, without(h.lost, []Lost{added}), append(h.inserted, added)
	h.mu.Unlock()
	if at > 0 || h.floor <= seg.first {
		return nil
	}
	return h.setFloor(seg.first)
}
