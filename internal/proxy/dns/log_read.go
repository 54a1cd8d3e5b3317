package dns

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// LogCursor is the position of a reader in the log. The caller must call Close.
type LogCursor struct{ file *os.File }

// Close closes the place's file.
func (p *LogCursor) Close() error { return p.file.Close() }

// Read calls fn for each entry since a time, oldest first, and returns where it ended.
func (l *Log) Read(since time.Time, fn func(*Entry) error) (*LogCursor, error) {
	seen := func(e *Entry) error {
		if e.Time.Before(since) {
			return nil
		}
		return fn(e)
	}
	old, f, err := l.openBoth()
	if err != nil {
		return nil, fmt.Errorf("log of questions: %w", err)
	}
	p := &LogCursor{f}
	if old != nil {
		if !sameFile(old, f) { // another process may have just renamed it
			err = readEntries(old, seen)
		}
		err = errors.Join(err, old.Close())
	}
	if err == nil {
		err = readEntries(f, seen)
	}
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// openBoth opens the two files while no rotation is in progress. The older one may not exist.
func (l *Log) openBoth() (older, newer *os.File, err error) {
	l.replacing.RLock()
	defer l.replacing.RUnlock()
	if newer, err = os.Open(filepath.Join(l.dir, logFile)); err != nil {
		return nil, nil, err
	}
	if older, err = os.Open(filepath.Join(l.dir, oldFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, errors.Join(err, newer.Close())
	}
	return older, newer, nil
}

// newest opens the newer file.
func (l *Log) newest() (*os.File, error) {
	l.replacing.RLock()
	defer l.replacing.RUnlock()
	return os.Open(filepath.Join(l.dir, logFile))
}

func sameFile(a, b *os.File) bool {
	x, err := a.Stat()
	y, yerr := b.Stat()
	return err == nil && yerr == nil && os.SameFile(x, y)
}

// Follow calls fn for each entry after a place, until ctx ends. It reads the files, so a slow fn delays
// nobody, but may miss entries that are deleted meanwhile.
func (l *Log) Follow(ctx context.Context, p *LogCursor, fn func(*Entry) error) error {
	for {
		l.mu.Lock()
		change := l.change
		l.mu.Unlock()
		if again, err := l.next(p, entries(fn)); again || err != nil {
			if err != nil {
				return err
			}
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-change:
		}
	}
}

// next reads from a place to the end of its file, and returns whether there is a newer file.
func (l *Log) next(p *LogCursor, fn func([]byte) error) (again bool, err error) {
	if err := readLines(p.file, fn); err != nil {
		return false, err
	}
	f, err := l.newest()
	if err != nil {
		return false, fmt.Errorf("log of questions: %w", err)
	}
	if sameFile(f, p.file) {
		return false, f.Close()
	}
	// Read the rest of this file, then continue with the new one.
	err = errors.Join(readLines(p.file, fn), p.file.Close())
	p.file = f
	return true, err
}

// followEvery is how often FollowLog checks for new lines if the kernel does not report them, and followSoon the pause if there were some.
const (
	followEvery = 200 * time.Millisecond
	followSoon  = 10 * time.Millisecond
	// FollowLog sleeps for followPause after each followLines lines, so that other goroutines can run.
	followLines = 256
	followPause = time.Millisecond
)

// FollowLog calls fn for each new line that another process adds to the log in a directory, until ctx ends.
// fn must not keep the line. The log need not exist yet.
func FollowLog(ctx context.Context, dir string, fn func(line []byte) error) error {
	l := &Log{dir: dir}
	changes, stop := watchDir(dir)
	defer stop()
	var p *LogCursor
	defer func() {
		if p != nil {
			_ = p.Close()
		}
	}()
	from := io.SeekEnd
	for {
		f, err := l.newest()
		if err == nil {
			p = &LogCursor{f}
			if _, err = f.Seek(0, from); err == nil {
				break
			}
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("following the log in %s: %w", dir, err)
		}
		from = io.SeekStart // there was no file, so all lines are new
		if !changes.wait(ctx) {
			return nil
		}
	}
	found := 0
	take := func(line []byte) error {
		if found++; found%followLines == 0 {
			time.Sleep(followPause)
		}
		return fn(line)
	}
	for {
		// During a rotation, there may be no file for a moment.
		again, err := l.next(p, take)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if again {
			continue
		}
		if found > 0 && !timing.Sleep(ctx, followSoon) || !changes.wait(ctx) {
			return nil
		}
		found = 0
	}
}

// readEntries is like readLines, but calls fn with the parsed entry of each line.
func readEntries(f *os.File, fn func(*Entry) error) error { return readLines(f, entries(fn)) }

// entries returns a function that parses a line and calls fn with its entry.
func entries(fn func(*Entry) error) func([]byte) error {
	return func(line []byte) error {
		var e Entry
		if json.Unmarshal(line, &e) != nil {
			return nil //nolint:nilerr // an incomplete line after a crash
		}
		return fn(&e)
	}
}

// readLines reads complete lines up to the end of the file. It leaves an incomplete line for the next call.
func readLines(f *os.File, fn func([]byte) error) error {
	start, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return fmt.Errorf("log of questions: %w", err)
	}
	if info, err := f.Stat(); err == nil && info.Size() == start {
		return nil // an idle follower needs no buffer
	}
	r := bufio.NewReaderSize(f, 64<<10)
	var long []byte // a line that is longer than the reader's buffer
	for {
		line, err := r.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			long = append(long, line...)
			continue
		case errors.Is(err, io.EOF):
			_, err = f.Seek(start, io.SeekStart)
			return err
		case err != nil:
			return fmt.Errorf("log of questions: %w", err)
		}
		if len(long) > 0 {
			line, long = append(long, line...), nil
		}
		start += int64(len(line))
		if err := fn(line); err != nil {
			return err
		}
	}
}
