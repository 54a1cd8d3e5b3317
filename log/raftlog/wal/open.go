package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// Open opens the store in a directory, or creates an empty one. The caller must hold a lock
// on the directory, so that nobody else opens it. If the files have damage that no crash
// can cause, the error wraps a *log.CorruptError, which says what to do.
func Open(dir string, logger *slog.Logger) (*Store, error) { return open(dir, logger, defaultSizes) }

func open(dir string, logger *slog.Logger, sizes sizes) (_ *Store, err error) {
	s := &Store{dir: dir, logger: logger, sizes: sizes}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.closeFiles())
		}
	}()
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	if err := removeAll(dir, suffix+newSuffix); err != nil {
		return nil, err
	}
	if err := s.openSegments(); err != nil {
		return nil, err
	}
	if len(s.segments) == 0 {
		first, err := makeSegment(dir, 1, sizes.first)
		if err != nil {
			return nil, err
		}
		s.segments = append(s.segments, first)
		if err := first.activate(); err != nil {
			return nil, err
		}
	}
	s.prepare()
	return s, nil
}

var errReadOnly = errors.New("the Raft log was opened read-only")

// OpenReadOnly opens a store that exists, and changes no file. Nobody may write to it meanwhile.
func OpenReadOnly(dir string) (*Store, error) {
	s := &Store{dir: dir, writeErr: errReadOnly}
	err := s.openSegments()
	if err == nil && len(s.segments) == 0 {
		err = corruptf(dir, "it has no segment")
	}
	if err != nil {
		return nil, errors.Join(err, s.closeFiles())
	}
	return s, nil
}

// Torn reports whether a read-only store ends with bytes that [Open] would remove.
func (s *Store) Torn() bool { return s.torn }

func (s *Store) openSegments() error {
	numbers, err := list(s.dir)
	if err != nil {
		return err
	}
	for i, number := range numbers {
		path := filepath.Join(s.dir, durable.Name(number, suffix))
		if i > 0 && number != numbers[i-1]+1 {
			return corruptf(filepath.Join(s.dir, durable.Name(numbers[i-1]+1, suffix)), "the file is missing, but %s exists", filepath.Base(path))
		}
		if err := s.openSegment(path, number, i == len(numbers)-1); err != nil {
			return err
		}
	}
	return nil
}

// list returns the numbers of the segments in a directory, sorted.
func list(dir string) ([]uint64, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var numbers []uint64
	for _, f := range files {
		if n, ok := durable.Number(f.Name(), suffix); ok {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers, nil
}

// openSegment reads a whole segment.
func (s *Store) openSegment(path string, number uint64, last bool) error {
	mode := os.O_RDWR
	if s.writeErr != nil {
		mode = os.O_RDONLY
	}
	f, err := os.OpenFile(path, mode, 0)
	if err != nil {
		return err
	}
	seg := &segment{path: path, number: number, file: f, end: headerSize}
	s.segments = append(s.segments, seg)
	info, err := f.Stat()
	if err != nil {
		return err
	}
	seg.size = info.Size()
	b := make([]byte, seg.size)
	if _, err := io.ReadFull(f, b); err != nil {
		return err
	}
	h, problem := parseHeader(b)
	switch {
	case problem != "":
		return corruptf(path, "%s", problem)
	case h.version != version:
		return fmt.Errorf("%s: format version %d, but this varve reads %d: %w", path, h.version, version, log.ErrUpgradeNeeded)
	case h.number != number:
		return corruptf(path, "the header says that this is segment %d", h.number)
	case h.size != uint64(seg.size):
		return corruptf(path, "the file has %d bytes, but should have %d", seg.size, h.size)
	}
	seg.format = salted(h.salt)
	for {
		f, size, problem := parseFrame(b[seg.end:], seg.format)
		if problem != "" {
			return s.openEnd(seg, b[seg.end:], last, problem)
		}
		if problem = s.replay(seg, f); problem != "" {
			return corruptf(path, "offset %d: %s", seg.end, problem) // the CRC is right, so no crash caused this
		}
		seg.end += int64(size)
	}
}

// replay updates the index with a frame of the newest segment. It returns a description of
// the problem, or "" if there is none.
func (s *Store) replay(seg *segment, f frameContent) string {
	switch f.kind {
	case kindEntries:
		if next := s.lastIndex() + 1; len(s.index) > 0 && f.first != next {
			return fmt.Sprintf("a frame has entry %d, but entry %d is next", f.first, next)
		}
		s.addToIndex(seg, seg.end, f.first, f.count)
	case kindTruncation:
		if len(s.index) > 0 && f.first > s.lastIndex() {
			return fmt.Sprintf("a frame deletes entry %d, but the last one is %d", f.first, s.lastIndex())
		}
		s.cutIndex(f.first)
	}
	return ""
}

// openEnd checks the bytes after the last valid frame of a segment. They may be zeros, or
// the remains of the last write. openEnd overwrites those remains with zeros.
func (s *Store) openEnd(seg *segment, rest []byte, last bool, problem string) error {
	used := len(bytes.TrimRight(rest, "\x00"))
	if used == 0 {
		return nil
	}
	next := s.lastIndex() + 1
	if !last {
		return corruptf(seg.path, "offset %d, entry %d: %s, and there is a later segment, so this is not an incomplete write", seg.end, next, problem)
	}
	if _, at := seg.format.Find(rest, mayBeFrame); at >= 0 {
		return corruptf(seg.path, "offset %d, entry %d: %s, and there is a valid frame at offset %d, so this is not an incomplete write", seg.end, next, problem, seg.end+int64(at))
	}
	if s.writeErr != nil {
		s.torn = true
		return nil
	}
	if _, err := seg.file.WriteAt(make([]byte, used), seg.end); err != nil {
		return err
	}
	if err := durable.SyncData(seg.file); err != nil {
		return err
	}
	s.logger.Warn("removed a torn last write from the Raft log", "segment", seg.path, "offset", seg.end, "bytes", used, "entry", next, "problem", problem)
	return nil
}

func corruptf(path, format string, args ...any) error {
	return &log.CorruptError{What: fmt.Sprintf("Raft log %s: %s; restore the directory from a copy", path, fmt.Sprintf(format, args...))}
}
