package history

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/varve-net/varve/log"
)

// findGaps records the revisions that are missing between two segments, as Skip leaves them. It reads only the end
// of a segment that has no gap after it.
func (h *History) findGaps() error {
	for i := 0; i+1 < len(h.segments); i++ {
		seg, after := h.segments[i], h.segments[i+1]
		if seg.unreadable != nil || after.unreadable != nil {
			continue
		}
		next, err := seg.recordsEnd(after.before)
		if err != nil {
			return fmt.Errorf("segment %s: %w", seg.name(), err)
		}
		if next < seg.next {
			h.lost = append(h.lost, Lost{
				next, seg.next - 1, seg.corrupt(0, next, fmt.Sprintf("segment ends before revision %d, but the next one begins at %d", next, seg.next)),
			})
		}
	}
	slices.SortFunc(h.lost, byFirst)
	return nil
}

// recordsEnd returns the revision after the last record in the file of a sealed segment. chain is the value with which
// the next segment begins.
func (s *segment) recordsEnd(chain log.Hash) (next log.Revision, err error) {
	f, err := os.Open(s.path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	size, next, last, err := s.readEnd(f)
	switch {
	case err != nil || next != 0:
		return next, err
	case last == chain || s.version == versionPacked: // Check finds damage in a packed file
		return s.next, nil
	}
	next = s.first
	err = walkValidRecords(f, headerSize, size, s.first, func(r *log.Record, _ int64, _ bool) { next = r.Revision + 1 })
	return next, err
}

// readEnd returns what the last bytes of a segment's file say: its last chain value, and the revision after its
// records, which is 0 if they do not tell.
func (s *segment) readEnd(f *os.File) (size int64, next log.Revision, last log.Hash, err error) {
	info, err := f.Stat()
	if err != nil {
		return 0, 0, last, err
	}
	size = info.Size()
	if size <= headerSize {
		return size, s.first, s.before, nil
	}
	tail := make([]byte, min(blockHeaderSize, size))
	if _, err := f.ReadAt(tail, size-int64(len(tail))); err != nil {
		return 0, 0, last, err
	}
	if s.version != versionPacked {
		return size, 0, log.Hash(tail[len(tail)-len(last):]), nil // a record ends with its chain value
	}
	if end, problem := parseBlockHeader(tail); problem == "" && end.kind == blockEnd {
		next, last = end.first, end.chain
	}
	return size, next, last, nil
}

// keepIfDamaged keeps a file under another name if Insert replaces its lost records from a revision on. It does not keep
// one that only ends there. before is the chain value before that revision.
func (h *History) keepIfDamaged(first log.Revision, before log.Hash) error {
	seg, _, _ := h.segmentOf(first)
	begins := func(l Lost) bool { return l.First == first }
	if seg == nil || (first > seg.first && !slices.ContainsFunc(slices.Concat(h.Awaited(), h.Lost()), begins)) {
		return nil // a later Insert decides
	}
	f, err := os.Open(seg.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if _, _, last, err := seg.readEnd(f); err != nil || (last == before && seg.unreadable == nil) {
		return err
	}
	return keepDamagedFile(seg.path)
}
