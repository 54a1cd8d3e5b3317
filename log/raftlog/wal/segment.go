package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
)

// sizes are the file sizes of the first segment and of the largest ones.
type sizes struct{ first, largest int64 }

// With defaultSizes an idle node uses little disk space and starts fast, and a busy node
// makes at most about one segment per second.
var defaultSizes = sizes{1 << 20, 16 << 20}

// segment is an open segment file. The last frame ends at offset end. The rest of the file
// is zeros.
type segment struct {
	path   string
	number uint64
	format frame.Format
	size   int64
	file   *os.File
	end    int64
}

// fits tells whether a frame of n bytes still fits into the segment.
func (s *segment) fits(n int) bool { return s.end+int64(n) <= s.size }

// write appends a frame and makes it durable.
func (s *segment) write(whole []byte) error {
	if _, err := s.file.WriteAt(whole, s.end); err != nil {
		return err
	}
	if err := durable.SyncData(s.file); err != nil {
		return err
	}
	s.end += int64(len(whole))
	return nil
}

// zeros is written again and again to fill a new segment.
var zeros [256 << 10]byte

// makeSegment writes an empty segment. Its name ends in newSuffix, so Open ignores it.
func makeSegment(dir string, number uint64, size int64) (s *segment, err error) {
	var random [8]byte
	rand.Read(random[:])
	salt := binary.LittleEndian.Uint64(random[:])
	s = &segment{path: filepath.Join(dir, durable.Name(number, suffix)), number: number, format: salted(salt), size: size, end: headerSize}
	s.file, err = os.OpenFile(s.path+newSuffix, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return nil, err
	}
	_, err = s.file.Write(appendHeader(nil, header{number: number, salt: salt, size: uint64(size)}))
	for at := int64(headerSize); err == nil && at < size; {
		n := min(int64(len(zeros)), size-at)
		_, err = s.file.Write(zeros[:n])
		at += n
	}
	if err == nil {
		err = s.file.Sync()
	}
	if err != nil {
		return nil, errors.Join(err, s.discard())
	}
	return s, nil
}

// activate gives a prepared segment its final name.
func (s *segment) activate() error {
	if err := os.Rename(s.path+newSuffix, s.path); err != nil {
		return err
	}
	if err := durable.SyncDir(filepath.Dir(s.path)); err != nil {
		return err
	}
	// Open the file again, so that its errors contain the final name.
	f, err := os.OpenFile(s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	err = s.file.Close()
	s.file = f
	return err
}

// discard removes a prepared segment.
func (s *segment) discard() error {
	return errors.Join(s.file.Close(), os.Remove(s.path+newSuffix))
}

// remove deletes a segment.
func (s *segment) remove() error {
	if err := os.Remove(s.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = s.file.Close() // its content no longer matters
	return nil
}

// spare is the next segment, which is prepared in the background.
type spare struct {
	done    chan struct{}
	segment *segment
	err     error
}

// prepare starts to make a segment.
func prepare(dir string, number uint64, size int64) *spare {
	s := &spare{done: make(chan struct{})}
	go func() {
		defer close(s.done)
		s.segment, s.err = makeSegment(dir, number, size)
	}()
	return s
}

// take waits for the segment. If the segment is smaller than size, take removes it and
// returns nil.
func (s *spare) take(size int64) (*segment, error) {
	<-s.done
	if s.err != nil || s.segment.size >= size {
		return s.segment, s.err
	}
	return nil, s.segment.discard()
}

func (s *spare) discard() error {
	<-s.done
	if s.err != nil {
		return nil // there is no segment
	}
	return s.segment.discard()
}

// removeAll removes the files with a suffix, such as the unfinished segments that a crash has left.
func removeAll(dir, suffix string) error {
	names, err := filepath.Glob(filepath.Join(dir, "*"+suffix))
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := os.Remove(name); err != nil {
			return fmt.Errorf("remove an unused segment: %w", err)
		}
	}
	return nil
}
