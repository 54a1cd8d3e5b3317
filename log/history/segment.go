package history

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/varve-net/varve/log"
)

// markEvery is the distance in bytes between two marks in the index of a plain segment. A seek reads at most this many
// extra bytes, and the index for 64 MiB needs 16 KiB of memory.
const markEvery = 64 << 10

// mark contains the offset of a record or, in a packed segment, that of the block that
// begins with it.
type mark struct {
	revision log.Revision
	offset   int64
	// before is the chain value before the record, or zero if it is unknown. Blocks have it
	// in their header.
	before log.Hash
}

// segment is one file. A sealed segment does not change, but when it is packed, another one
// with the same records replaces it.
type segment struct {
	path string
	header
	// next is the first revision after the segment, and end the offset after its last
	// record. History.mu guards both while this is the last segment. end is 0 for a sealed
	// segment that nobody has read yet.
	next log.Revision
	end  int64
	// unreadable says why the segment cannot be read at all: its header is damaged.
	unreadable error
	// exported: it is an exported file.
	exported bool

	mu                             sync.Mutex
	streamsChecked, hasStreamIndex bool // see hasStreams

	indexed bool   // marks cover the whole segment, or everything that was appended
	marks   []mark // sorted; in a plain segment at least markEvery bytes apart
}

func (s *segment) name() string { return filepath.Base(s.path) }

// addMark adds a mark for a record if it is far enough from the last one. before is the chain
// value before the record.
func (s *segment) addMark(revision log.Revision, offset int64, before log.Hash) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addMarkLocked(revision, offset, before)
}

func (s *segment) addMarkLocked(revision log.Revision, offset int64, before log.Hash) {
	if n := len(s.marks); n == 0 || offset-s.marks[n-1].offset >= markEvery {
		s.marks = append(s.marks, mark{revision, offset, before})
	}
}

// seek returns a mark at or before the revision. It builds the index of a sealed segment
// when it is first used.
func (s *segment) seek(f *os.File, revision log.Revision) (mark, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.indexed {
		if err := s.buildIndex(f); err != nil {
			return mark{}, err
		}
	}
	i, exact := slices.BinarySearchFunc(s.marks, revision, func(m mark, r log.Revision) int {
		return int(int64(m.revision) - int64(r))
	})
	if !exact {
		i--
	}
	if i < 0 {
		return mark{s.first, headerSize, s.before}, nil
	}
	return s.marks[i], nil
}

// buildIndex reads the headers of the frames or blocks in a sealed segment. Their content
// is checked only when it is read. After damage, it continues with the next valid one. So
// only reads of damaged records fail.
func (s *segment) buildIndex(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if s.version == versionPacked {
		err = walkBlocks(f, info.Size(), func(h *blockHeader, offset int64) bool {
			if n := len(s.marks); h.kind == blockRecords && (n == 0 || h.first > s.marks[n-1].revision) {
				s.marks = append(s.marks, mark{h.first, offset, h.before})
			}
			return h.kind != blockEnd
		})
	} else {
		err = s.walkFrames(f, info.Size())
	}
	if err != nil {
		return fmt.Errorf("segment %s: %w", s.name(), err)
	}
	s.indexed = true
	return nil
}

func (s *segment) walkFrames(f *os.File, size int64) error {
	before := s.before
	return walkValidRecords(f, headerSize, size, s.first, func(r *log.Record, offset int64, after bool) {
		if after {
			s.marks = append(s.marks, mark{r.Revision, offset, log.Hash{}})
		} else {
			s.addMarkLocked(r.Revision, offset, before)
		}
		before = r.Chain
	})
}

// walkValidRecords calls fn for each valid record of a plain segment, from an offset on. It skips records with a revision
// below next or out of order. after says that revisions are missing before the record.
func walkValidRecords(f io.ReaderAt, offset, size int64, next log.Revision, fn func(r *log.Record, offset int64, after bool)) error {
	r := frames{f: f, offset: offset, end: size}
	for {
		offset = r.offset
		frame, problem, err := r.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		var rec log.Record
		if problem == "" {
			rec, problem = parseRecord(frame)
		}
		switch {
		case problem == "" && rec.Revision >= next:
			fn(&rec, offset, rec.Revision > next)
			next = rec.Revision + 1
			continue
		case problem == "": // an earlier revision again
			continue
		}
		rest := make([]byte, size-offset)
		if _, err := f.ReadAt(rest, offset); err != nil {
			return err
		}
		at := findRecord(rest, next)
		if at < 0 {
			return nil
		}
		r = frames{f: f, offset: offset + int64(at), end: size}
	}
}
