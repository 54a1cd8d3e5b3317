package flows

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
)

// The suffixes of files with details, and with summaries. Older releases ignore the second kind.
const (
	suffix        = ".flows"
	summarySuffix = ".summary"
)

// segment is a file of blocks.
type segment struct {
	path             string
	name             int64 // the time in its file name: the beginning of its first block, in nanoseconds
	end              int64 // end of the readable part
	fromNS, toNS     int64 // period of its blocks; 0: it has none. toNS is also 0 until it is scanned
	lost, overflowed uint64
	flows            int
	owners           map[owner]int // number of flows of each owner
	torn             bool          // the file ends within a frame
	damage           string        // what is wrong at end, if the file is not just torn
	scanned          bool
	last             block // the newest one, without its flows
	mergeable        bool  // it has several blocks, and nobody has tried to merge them
}

func segmentName(fromNS int64) string { return durable.Name(uint64(fromNS), suffix) }

func (s *segment) note(b *block) {
	s.mergeable = s.toNS != 0
	s.last = block{toNS: b.toNS, ending: b.ending, lostTotal: b.lostTotal, pieces: b.pieces}
	if s.fromNS == 0 || b.fromNS < s.fromNS {
		s.fromNS = b.fromNS
	}
	s.toNS = max(s.toNS, b.toNS)
	s.flows += len(b.flows) + b.encodedFlows
	s.lost += b.lost
	s.overflowed += b.overflowed
	if s.owners == nil {
		s.owners = map[owner]int{}
	}
	for i := range b.flows {
		s.owners[b.flows[i].owner()]++
	}
}

// scanAtOnce is the size up to which all files of a kind are read when a record is opened.
const scanAtOnce = 2 << 20

// listDir returns the segments of a directory that have a suffix, sorted by age. It scans only the newest ones.
func listDir(dir, suffix string) ([]*segment, error) {
	entries, err := os.ReadDir(dir) // sorted by name
	if err != nil {
		return nil, err
	}
	var out []*segment
	var size, endNS int64
	for _, e := range slices.Backward(entries) {
		name, ok := durable.Number(e.Name(), suffix)
		if !ok {
			continue
		}
		s := &segment{path: filepath.Join(dir, e.Name()), name: int64(name)}
		info, err := os.Stat(s.path)
		if err == nil {
			s.end = info.Size()
			size += s.end
			if endNS == 0 || size <= scanAtOnce {
				err = s.scan(len(out) == 0, nil)
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // a writer has deleted it
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("segment %s: %w", s.path, err)
		}
		endNS = max(endNS, s.toNS)
		out = append(out, s)
	}
	slices.Reverse(out)
	if len(out) > 0 && !out[0].scanned {
		// The record begins with its first block. The later scan reports problems.
		_ = out[0].heads(headerSize, out[0].end, func(b *block, _ int64) error {
			out[0].fromNS = b.fromNS
			return io.EOF
		})
	}
	return out, nil
}

// scan reads the segment up to its end, and passes each block to seen. If that is nil, it decodes no flows. It records
// where the readable part ends, and what is wrong there. It returns an error only if the file cannot be read at all.
func (s *segment) scan(newest bool, seen func(*block) error) error {
	size := s.end
	*s = segment{path: s.path, name: s.name, scanned: true, damage: s.damage, torn: s.torn}
	err := s.heads(headerSize, size, func(b *block, end int64) error {
		if seen != nil {
			if err := b.load(); err != nil {
				return err
			}
			if err := seen(b); err != nil {
				return err
			}
		}
		s.end = end
		s.note(b)
		return nil
	})
	s.end = max(s.end, min(headerSize, size))
	problem, isProblem := errors.AsType[*problemError](err)
	if !isProblem {
		return err
	}
	if s.torn = problem.torn; !s.torn {
		s.damage = problem.what
	} else if !newest { // a crash tears only the last one
		s.damage = fmt.Sprintf("the block at offset %d is incomplete", s.end)
	}
	return nil
}

// problemError says that the content of a segment is invalid.
type problemError struct {
	offset int64
	what   string
	torn   bool // the file ends too early, as after a crash
}

func (e *problemError) Error() string { return fmt.Sprintf("at offset %d: %s", e.offset, e.what) }

// read calls fn for each block before an offset, with the offset at which the block ends.
func (s *segment) read(until int64, fn func(b *block, end int64) error) error {
	return s.readSpan(until, math.MinInt64, math.MaxInt64, fn)
}

// readSpan does the same as read, but only for blocks that overlap a period.
func (s *segment) readSpan(until, fromNS, toNS int64, fn func(b *block, end int64) error) error {
	return s.heads(headerSize, until, func(b *block, end int64) error {
		if b.toNS < fromNS || b.fromNS > toNS {
			return nil
		}
		if err := b.load(); err != nil {
			return err
		}
		return fn(b, end)
	})
}

// heads is like read, from the offset at. fn must load the block if it needs the flows.
func (s *segment) heads(at, until int64, fn func(b *block, end int64) error) error {
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer f.Close()
	var head [headerSize]byte
	if n, err := io.ReadFull(io.LimitReader(f, until), head[:]); err != nil {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return &problemError{0, fmt.Sprintf("the header has %d bytes", n), true}
		}
		return err
	}
	if err := checkHeader(head[:]); err != nil {
		return &problemError{0, err.Error(), false}
	}
	r := bufio.NewReaderSize(io.NewSectionReader(f, at, max(0, until-at)), 1<<14)
	var whole []byte
	for {
		whole = slices.Grow(whole[:0], frame.Header)[:frame.Header]
		n, err := io.ReadFull(r, whole)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			return &problemError{at, fmt.Sprintf("%d bytes of a frame", n), true}
		case err != nil:
			return err
		}
		size := int64(frame.Plain.Size(whole) - frame.Header)
		if size > maxBody {
			return &problemError{at, fmt.Sprintf("a block claims %d bytes", size), false}
		}
		if at+frame.Header+size > until {
			return &problemError{at, "the last block is cut off", true}
		}
		whole = slices.Grow(whole, int(size))[:frame.Header+size]
		if _, err := io.ReadFull(r, whole[frame.Header:]); err != nil {
			return err
		}
		end := at + int64(len(whole))
		if problem := frame.Plain.Check(whole); problem != "" {
			// The last frame may be half written, because the machine crashed.
			return &problemError{at, problem, end == until}
		}
		b, err := decodeHead(whole[frame.Header:])
		if err != nil {
			return &problemError{at, err.Error(), false}
		}
		if err := fn(b, end); err != nil {
			if problem, ok := errors.AsType[*problemError](err); ok {
				problem.offset = at
			}
			return err
		}
		at = end
	}
}

// overlaps reports whether the segment may have a block of a period.
func (s *segment) overlaps(fromNS, toNS int64) bool {
	return (s.toNS == 0 || s.toNS >= fromNS) && s.fromNS <= toNS
}
