package flows

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
)

// series is the files of one kind: details or summaries. Store.mu guards it.
type series struct {
	suffix   string
	segments []*segment // sorted by age; the last one is written to
	file     *os.File   // of the last segment; nil: the next block begins a new one
	minName  int64      // of a new segment
}

// newest returns the last segment, or an empty one.
func (s *series) newest() *segment {
	if len(s.segments) == 0 {
		return new(segment)
	}
	return s.segments[len(s.segments)-1]
}

func (s *series) size() (sum int64) {
	for _, seg := range s.segments {
		sum += seg.end
	}
	return sum
}

// summedUpTo returns the newest piece of details that a series of summaries has.
func (s *series) summedUpTo() piece {
	for _, seg := range slices.Backward(s.segments) {
		if len(seg.last.pieces) > 0 {
			last := seg.last.pieces[len(seg.last.pieces)-1]
			last.endNS = seg.last.toNS
			return last
		}
	}
	return piece{}
}

// resume continues the last segment, unless it is damaged.
func (s *series) resume(logger *slog.Logger) error {
	if len(s.segments) == 0 {
		return nil
	}
	last := s.newest()
	if last.damage != "" {
		logger.Warn("a flow segment is damaged; the part before the damage stays readable", "segment", last.path, "problem", last.damage)
		return nil // the next block begins a new segment
	}
	f, err := os.OpenFile(last.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if last.torn {
		logger.Info("cut off the torn end of a flow segment", "segment", last.path, "offset", last.end)
		if last.end < headerSize {
			_, err = f.WriteAt(headerFor(s.suffix == summarySuffix), 0)
			last.end = headerSize
		}
		if err = errors.Join(err, f.Truncate(last.end)); err != nil {
			return errors.Join(err, f.Close())
		}
		last.torn = false
	}
	s.file = f
	return nil
}

// add writes a block to the last segment. It begins a new one if that is full, or if aged is set.
func (s *series) add(cfg *Config, b *block, aged bool) error {
	body, err := b.encode()
	if err != nil {
		return err
	}
	if len(body) > maxBody {
		return fmt.Errorf("a block of %d bytes", len(body))
	}
	frame := appendFrame(nil, body)
	if aged || s.newest().end+int64(len(frame)) > min(cfg.MaxBytes, DefaultMaxBytes)/segmentParts {
		if err := s.finish(); err != nil {
			return err
		}
	}
	if s.file == nil {
		if err := s.begin(cfg.Dir, b); err != nil {
			return err
		}
	}
	last := s.newest()
	if _, err := s.file.WriteAt(frame, last.end); err != nil {
		return errors.Join(err, s.file.Truncate(last.end))
	}
	last.end += int64(len(frame))
	last.note(b)
	return nil
}

func (s *series) begin(dir string, first *block) error {
	name := max(first.fromNS, s.minName, s.newest().name+1)
	seg := &segment{path: filepath.Join(dir, durable.Name(uint64(name), s.suffix)), name: name, end: headerSize, scanned: true}
	f, err := os.OpenFile(seg.path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o640)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(headerFor(first.summed), 0); err != nil {
		return errors.Join(err, f.Close(), os.Remove(seg.path))
	}
	s.file = f
	s.segments = append(s.segments, seg)
	return nil
}

// finish ends the last segment.
func (s *series) finish() error {
	f := s.file
	if f == nil {
		return nil
	}
	s.file = nil
	return f.Close()
}

func (s *series) close() error {
	if s.file == nil {
		return nil
	}
	return errors.Join(s.file.Sync(), s.finish())
}

// cleanStop returns the value of block.resumesNS for the next block.
func (s *series) cleanStop() int64 {
	last := s.newest()
	switch {
	case len(s.segments) == 0:
		return 1 // another machine may have had the node's name
	case last.torn || last.damage != "" || last.last.ending != endingStopped:
		return 0
	}
	return last.last.toNS
}

// NoteUnrecorded notes in a record that its agent runs without recording, so that this does not pass for a clean stop.
// The note is an empty segment. It does nothing if there is no record.
func NoteUnrecorded(dir string) error {
	segments, err := listDir(dir, suffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s := series{suffix: suffix, segments: segments}
	if s.newest().toNS == 0 {
		return nil
	}
	return errors.Join(s.begin(dir, &block{fromNS: s.newest().toNS}), s.close())
}
