package wal

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
)

// ErrGap is the error for entries that do not directly follow the last one. Raft never
// stores such entries: after it installs a snapshot of another server, it begins with an
// empty log.
var ErrGap = errors.New("entry does not follow the last one")

// errClosed is the error of all calls after Close.
var errClosed = errors.New("the Raft log is closed")

// maxFrame limits the size of a frame. If more is stored at once, it becomes several
// frames, and each is durable before the next one is written.
const maxFrame = 1 << 20

// maxBuffer is the size up to which a buffer is kept for the next frame.
const maxBuffer = 1 << 20

// Store contains Raft's log. All methods may be called from any goroutine.
type Store struct {
	dir    string
	logger *slog.Logger
	sizes  sizes
	torn   bool

	mu       sync.RWMutex
	segments []*segment // new frames go to the last one
	next     *spare
	first    uint64 // index of index[0]
	index    []framePos
	buffer   []byte
	recent   atomic.Pointer[cachedFrame]
	writeErr error // the error of an earlier write, after which the end of the file is unknown
}

// framePos is the position of the frame that contains an entry.
type framePos struct {
	segment *segment
	offset  int64
	first   uint64 // index of the first entry in the frame
}

// cachedFrame caches the frame that was read last, if it contains several entries. Raft often reads consecutive entries. The
// frame is not larger than maxFrame.
type cachedFrame struct {
	place framePos
	frame frameContent
}

var (
	_ raft.LogStore          = (*Store)(nil)
	_ raft.MonotonicLogStore = (*Store)(nil)
)

// IsMonotonic tells Raft that this store allows no gaps between indexes. So Raft removes
// all entries before it continues after a snapshot of another server.
func (s *Store) IsMonotonic() bool { return true }

// FirstIndex returns 0 if there are no entries.
func (s *Store) FirstIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.index) == 0 {
		return 0, s.closed()
	}
	return s.first, s.closed()
}

// LastIndex returns 0 if there are no entries.
func (s *Store) LastIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.index) == 0 {
		return 0, s.closed()
	}
	return s.lastIndex(), s.closed()
}

// CountNewest returns how many of the newest entries fit into a number of bytes.
func (s *Store) CountNewest(bytes int64) (n uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.index) == 0 {
		return 0
	}
	after, seg := int64(0), s.index[len(s.index)-1].segment // after: bytes in the segments after seg
	for i := len(s.index) - 1; i >= 0; i-- {
		at := s.index[i]
		if at.segment != seg {
			after, seg = after+seg.end, at.segment
		}
		if after+seg.end-at.offset > bytes {
			break
		}
		n++
	}
	return n
}

func (s *Store) closed() error {
	if errors.Is(s.writeErr, errClosed) {
		return s.writeErr
	}
	return nil
}

func (s *Store) lastIndex() uint64 { return s.first + uint64(len(s.index)) - 1 }

// GetLog reads an entry and checks the CRC of its frame. The error is raft.ErrLogNotFound
// if there is no entry with the index.
func (s *Store) GetLog(index uint64, entry *raft.Log) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.closed(); err != nil {
		return err
	}
	if len(s.index) == 0 || index < s.first || index > s.lastIndex() {
		return raft.ErrLogNotFound
	}
	at := s.index[index-s.first]
	if r := s.recent.Load(); r != nil && r.place == at && r.frame.entry(index, entry) {
		return nil
	}
	head := make([]byte, frameSize)
	if _, err := at.segment.file.ReadAt(head, at.offset); err != nil {
		return err
	}
	size := unsalted.Pad(unsalted.Size(head))
	if at.offset+int64(size) > at.segment.size {
		return corruptf(at.segment.path, "offset %d, entry %d: the frame has %d bytes, more than the segment", at.offset, index, size)
	}
	b := make([]byte, size)
	if _, err := at.segment.file.ReadAt(b, at.offset); err != nil {
		return err
	}
	f, _, problem := parseFrame(b, at.segment.format)
	if problem == "" && (f.kind != kindEntries || f.first != at.first || !f.entry(index, entry)) {
		problem = "the frame does not contain the entry"
	}
	if problem != "" {
		return corruptf(at.segment.path, "offset %d, entry %d: %s", at.offset, index, problem)
	}
	if f.count > 1 {
		s.recent.Store(&cachedFrame{at, f})
	}
	return nil
}

// StoreLog stores one entry, like StoreLogs.
func (s *Store) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// StoreLogs makes entries durable. After a failed write it stores nothing more, because
// only the next Open can find out what is on the disk. If only a new segment could not be
// made, the next call tries again.
func (s *Store) StoreLogs(entries []*raft.Log) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(entries) > 0 {
		n, size := 1, sizeOf(entries[0])
		for n < len(entries) && size+sizeOf(entries[n]) <= maxFrame {
			size += sizeOf(entries[n])
			n++
		}
		if err := s.storeFrame(entries[:n]); err != nil {
			return err
		}
		entries = entries[n:]
	}
	return nil
}

func (s *Store) storeFrame(entries []*raft.Log) error {
	first := entries[0].Index
	if len(s.index) > 0 && first != s.lastIndex()+1 {
		return fmt.Errorf("entry %d: %w, which is %d", first, ErrGap, s.lastIndex())
	}
	b := beginFrame(s.buffer[:0], kindEntries, first, len(entries))
	for i, e := range entries {
		if e.Index != first+uint64(i) {
			return fmt.Errorf("entry %d after entry %d: %w", e.Index, first+uint64(i)-1, ErrGap)
		}
		b = appendEntry(b, e)
	}
	seg, offset, err := s.write(b)
	if err != nil {
		return err
	}
	s.addToIndex(seg, offset, first, len(entries))
	return nil
}

// write completes a frame, makes it durable, and returns its segment and offset.
func (s *Store) write(b []byte) (*segment, int64, error) {
	if s.buffer = b[:0]; cap(b) > maxBuffer {
		s.buffer = nil
	}
	if s.writeErr != nil {
		return nil, 0, s.writeErr
	}
	seg, err := s.segmentFor(unsalted.Pad(len(b)))
	if err != nil {
		return nil, 0, err
	}
	offset := seg.end
	if err := seg.write(seg.format.End(b, 0)); err != nil {
		s.writeErr = fmt.Errorf("the Raft log stores nothing more until it is opened again: %w", err)
		return nil, 0, err
	}
	return seg, offset, nil
}

// segmentFor returns the last segment, or a new one if a frame of the given size does not fit
// there.
func (s *Store) segmentFor(size int) (*segment, error) {
	seg := s.segments[len(s.segments)-1]
	if seg.fits(size) {
		return seg, nil
	}
	return s.roll(size)
}

// roll starts a new segment that has room for a frame of the given size.
func (s *Store) roll(size int) (*segment, error) {
	least := int64(headerSize + size)
	next, err := s.next.take(least)
	if next == nil { // the prepared segment is too small, or there was no space for it
		next, err = makeSegment(s.dir, s.segments[len(s.segments)-1].number+1, max(s.nextSize(), least))
	}
	if err != nil {
		s.prepare()
		return nil, err
	}
	if err := next.activate(); err != nil {
		err = errors.Join(err, next.file.Close())
		s.writeErr = fmt.Errorf("the Raft log stores nothing more until it is opened again: %w", err)
		return nil, err
	}
	s.segments = append(s.segments, next)
	s.prepare()
	return next, nil
}

// prepare starts to make the segment after the last one.
func (s *Store) prepare() {
	s.next = prepare(s.dir, s.segments[len(s.segments)-1].number+1, s.nextSize())
}

func (s *Store) nextSize() int64 {
	return min(2*s.segments[len(s.segments)-1].size, s.sizes.largest)
}

// addToIndex adds the entries of a frame to the index.
func (s *Store) addToIndex(seg *segment, offset int64, first uint64, count int) {
	if len(s.index) == 0 {
		s.first = first
	}
	for range count {
		s.index = append(s.index, framePos{seg, offset, first})
	}
}

// cutIndex removes the entries from an index on, in memory.
func (s *Store) cutIndex(from uint64) {
	if len(s.index) > 0 && from <= s.lastIndex() {
		s.index = s.index[:max(from, s.first)-s.first]
	}
}

// DeleteRange removes the entries low to high. They must be at the front or at the end of
// the log. Deletions at the end are durable. At the front only whole segments are deleted,
// so some entries may be there again after a restart.
func (s *Store) DeleteRange(low, high uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case len(s.index) == 0 || high < s.first || low > s.lastIndex() || low > high:
		return nil
	case low <= s.first && high >= s.lastIndex():
		return s.deleteAll()
	case low <= s.first:
		return s.deleteFront(high + 1)
	case high >= s.lastIndex():
		if _, _, err := s.write(beginFrame(s.buffer[:0], kindTruncation, low, 0)); err != nil {
			return err
		}
		s.cutIndex(low)
		return nil
	default:
		return fmt.Errorf("cannot delete entries %d to %d: the log has entries %d to %d, and only its front or its end can be deleted", low, high, s.first, s.lastIndex())
	}
}

// deleteFront removes the entries before an index, and the segments that contain no others.
func (s *Store) deleteFront(from uint64) error {
	// Copy the index, so that the memory of the old one can be freed.
	s.index = append([]framePos(nil), s.index[from-s.first:]...)
	s.first = from
	n := 0
	for s.segments[n] != s.index[0].segment {
		n++
	}
	return s.removeSegments(n)
}

// deleteAll starts a new segment and removes all others.
func (s *Store) deleteAll() error {
	if s.writeErr != nil {
		return s.writeErr
	}
	if _, err := s.roll(0); err != nil {
		return err
	}
	s.index, s.first = nil, 0
	if err := s.removeSegments(len(s.segments) - 1); err != nil {
		return err
	}
	return durable.SyncDir(s.dir) // the next entries do not continue the removed ones
}

// removeSegments removes the first n segments. After an error the next call tries again, in
// the same order, so that there is never a gap.
func (s *Store) removeSegments(n int) error {
	for ; n > 0; n-- {
		if err := s.segments[0].remove(); err != nil {
			return err
		}
		s.segments = s.segments[1:]
	}
	return nil
}

// Close writes a closing frame and closes the files.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed() != nil {
		return nil
	}
	var err error
	// If the closing frame does not fit, leave it out: a new segment is not worth it.
	if s.writeErr == nil && s.segments[len(s.segments)-1].fits(frameSize) {
		_, _, err = s.write(beginFrame(s.buffer[:0], kindClosing, s.lastIndex()+1, 0))
	}
	s.writeErr = errClosed
	return errors.Join(err, s.closeFiles())
}

// closeFiles closes all files.
func (s *Store) closeFiles() error {
	var errs []error
	if s.next != nil {
		errs = append(errs, s.next.discard())
	}
	for _, seg := range s.segments {
		errs = append(errs, seg.file.Close())
	}
	return errors.Join(errs...)
}
