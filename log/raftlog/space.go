package raftlog

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log"
)

// freeBytes returns how much an unprivileged process may still write to the file system of
// a directory.
func freeBytes(dir string) (uint64, error) {
	var s unix.Statfs_t
	for {
		err := unix.Statfs(dir, &s)
		if err == nil && s.Files > 0 && s.Ffree < durable.ReserveFiles {
			return 0, fmt.Errorf("%s: the file system has only %d free inodes; delete some files, and the log continues by itself: %w", dir, s.Ffree, log.ErrNoSpace)
		}
		if err == nil {
			return system.FreeBytes(&s), nil
		}
		if err != unix.EINTR {
			return 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
		}
	}
}

// checkSpace returns log.ErrNoSpace if fewer bytes are free than a limit.
func (c *Config) checkSpace(reserve uint64) error {
	free, err := c.FreeBytes()
	if err != nil {
		return err
	}
	if free < reserve {
		return fmt.Errorf("%s: %d bytes free, but %d must remain; free some space, and the log continues by itself: %w",
			c.Dir, free, reserve, log.ErrNoSpace)
	}
	return nil
}

// CheckSpace returns log.ErrNoSpace while the log takes no appends because too few bytes
// are free.
func (l *Log) CheckSpace() error { return l.config.checkSpace(l.config.ReserveBytes) }

// CheckDisk returns an error while the log cannot store anything, because the disk has too
// little space or does not answer.
func (l *Log) CheckDisk() error {
	if err := l.CheckHang(); err != nil {
		return err
	}
	return l.CheckSpace()
}

// CheckHang returns an error while a write takes too long. It does not use the disk itself.
func (l *Log) CheckHang() error {
	var hangs time.Duration
	if since := l.appending.Load(); since != nil && time.Since(*since) > appendTimeout {
		hangs = time.Since(*since)
	}
	if _, age := l.disk.Backlog(); age > appendTimeout {
		hangs = max(hangs, age)
	}
	if l.store != nil { // nil on a worker
		hangs = max(hangs, l.store.hangsFor())
	}
	if hangs > 0 {
		return fmt.Errorf("%s: the disk has not answered for %s", l.config.Dir, hangs.Round(time.Second))
	}
	return nil
}

// appendTimeout is how long an append to the history may take before the disk counts as hanging.
const appendTimeout = 3 * time.Second

// appendHistory appends records to the history, and lets CheckHang see how long that takes.
func (l *Log) appendHistory(records []log.Record) error {
	l.appending.Store(new(time.Now()))
	defer l.appending.Store(nil)
	return l.history.Append(records)
}

// Sparing returns a writer to w that fails with log.ErrNoSpace before it uses up the space
// that Raft needs.
func (l *Log) Sparing(w io.Writer) io.Writer { return &reserveWriter{w: w, c: &l.config} }

// reserveWriter writes to w and regularly checks the free space, so that a large snapshot cannot
// use up the space that Raft needs.
type reserveWriter struct {
	w         io.Writer
	c         *Config
	unchecked int // bytes that may be written before the next check
}

const spaceCheckBytes = 1 << 20

func (s *reserveWriter) Write(p []byte) (int, error) {
	if s.unchecked < len(p) {
		if err := s.c.checkSpace(s.c.ReserveBytes / 2); err != nil {
			return 0, err
		}
		s.unchecked = max(spaceCheckBytes, len(p))
	}
	s.unchecked -= len(p)
	return s.w.Write(p)
}
