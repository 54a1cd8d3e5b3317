package flows

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/frame"
)

const suffix = ".flows"

// segment is a file of blocks.
type segment struct {
	path             string
	name             int64 // the time in its file name: the beginning of its first block, in nanoseconds
	end              int64 // end of the readable part
	fromNS, toNS     int64 // period of its blocks; 0: it has none
	lost, overflowed uint64
	flows            int
	owners           map[owner]int // number of flows of each owner
	torn             bool          // the file ends within a frame
	damage           string        // what is wrong at end, if the file is not just torn
}

func segmentName(fromNS int64) string { return durable.Name(uint64(fromNS), suffix) }

func (s *segment) note(b *block) {
	if s.fromNS == 0 || b.fromNS < s.fromNS {
		s.fromNS = b.fromNS
	}
	s.toNS = max(s.toNS, b.toNS)
	s.flows += len(b.flows)
	s.lost += b.lost
	s.overflowed += b.overflowed
	if s.owners == nil {
		s.owners = map[owner]int{}
	}
	for i := range b.flows {
		s.owners[b.flows[i].owner()]++
	}
}

// scanDir reads all segments of a directory, sorted by age, and calls seen for each block.
func scanDir(dir string, seen func(*block)) ([]*segment, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out []*segment
	for _, e := range entries {
		name, ok := durable.Number(e.Name(), suffix)
		if !ok {
			continue
		}
		s := &segment{path: filepath.Join(dir, e.Name()), name: int64(name)}
		if err := s.scan(seen); err != nil {
			return nil, fmt.Errorf("segment %s: %w", s.path, err)
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b *segment) int { return strings.Compare(a.path, b.path) })
	for _, s := range out[:max(len(out)-1, 0)] {
		if s.torn { // a crash tears only the last one
			s.damage = fmt.Sprintf("the block at offset %d is incomplete", s.end)
		}
	}
	return out, nil
}

// scan reads the whole segment. It records where the readable part ends, and what is wrong
// there. It returns an error only if the file cannot be read at all.
func (s *segment) scan(seen func(*block)) error {
	info, err := os.Stat(s.path)
	if err != nil {
		return err
	}
	err = s.read(info.Size(), func(b *block, end int64) error {
		s.end = end
		s.note(b)
		seen(b)
		return nil
	})
	s.end = max(s.end, min(headerSize, info.Size()))
	problem, isProblem := errors.AsType[*problemError](err)
	if !isProblem {
		return err
	}
	if s.torn = problem.torn; !s.torn {
		s.damage = problem.what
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
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer f.Close()
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, until), 1<<16)
	var head [headerSize]byte
	if n, err := io.ReadFull(r, head[:]); err != nil {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return &problemError{0, fmt.Sprintf("the header has %d bytes", n), true}
		}
		return err
	}
	if err := checkHeader(head[:]); err != nil {
		return &problemError{0, err.Error(), false}
	}
	at := int64(headerSize)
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
		if from, to := blockSpan(whole[frame.Header:]); to < fromNS || from > toNS {
			at = end
			continue
		}
		b, err := decodeBlock(whole[frame.Header:])
		if err != nil {
			return &problemError{at, err.Error(), false}
		}
		if err := fn(b, end); err != nil {
			return err
		}
		at = end
	}
}
