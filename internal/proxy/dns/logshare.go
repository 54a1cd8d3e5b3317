package dns

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// When the newer file of the log is full, it replaces the older one. If one container has written most of it,
// the others would lose their entries. So a container that has written more than its share keeps only its
// newest entries, and the newest older entries of the others stay instead:
//
//	older   a b a b c a b a b c a b       next older file
//	newer   g g g g g a g g g g g g   ->  b a b c a b a g g g g g
const (
	// logShares is how many shares a file has. If a container has written more than one share, it loses
	// entries in favour of older ones of others.
	logShares = 4
	// longestLine is the longest possible line of the log, in bytes. An answer has up to 64 KiB, in which an
	// address takes at least 16 bytes; in the line it takes at most 50.
	longestLine = 1 << 20
	// scanPause is the pause after each scanBytes while whole files are read, so that others can run.
	scanPause = 100 * time.Microsecond
	scanBytes = 64 << 10
)

// logLine is a line of the log, without its text.
type logLine struct {
	owner int32 // index of the endpoint in logIndex.owners
	size  int32
}

// logIndex has the owner and size of each line in both files, the oldest first.
type logIndex struct {
	lines  []logLine
	owners map[string]int32
	newer  int // index of the first line of the newer file
}

// usage has the bytes of each endpoint in a file.
type usage map[string]*int64

// add counts lines, unless u is nil.
func (u usage) add(lines []byte) {
	if u == nil {
		return
	}
	for line := range bytes.Lines(lines) {
		name := endpointOf(line)
		n := u[string(name)]
		if n == nil {
			n = new(int64)
			u[string(name)] = n
		}
		*n += int64(len(line))
	}
}

// endpointOf reads the endpoint from a line that appendEntry wrote.
func endpointOf(line []byte) []byte {
	_, rest, _ := bytes.Cut(line, []byte(`"endpoint":"`))
	name, _, _ := bytes.Cut(rest, []byte{'"'})
	return name
}

// eachLine calls fn for each line of a file, with its end. A file that is missing has none.
func eachLine(path string, fn func([]byte) error) error {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	s := bufio.NewScanner(f)
	s.Buffer(make([]byte, 0, 64<<10), longestLine)
	read := 0
	for s.Scan() {
		if read += len(s.Bytes()); read >= scanBytes {
			// Without this pause, questions and requests would wait for up to 10 ms on a machine with one
			// processor.
			time.Sleep(scanPause)
			read = 0
		}
		if err := fn(append(s.Bytes(), '\n')); err != nil {
			return err
		}
	}
	return s.Err()
}

func (x *logIndex) add(line []byte) error {
	name := endpointOf(line)
	owner, ok := x.owners[string(name)]
	if !ok {
		owner = int32(len(x.owners))
		x.owners[string(name)] = owner
	}
	x.lines = append(x.lines, logLine{owner, int32(len(line))})
	return nil
}

// greedy returns whether an endpoint has more than its share of the newer file, while others have older
// entries that could stay instead.
func greedy(older, newer usage, share int64) bool {
	var above, others bool
	for _, n := range newer {
		above = above || *n > share
	}
	for name := range older {
		others = others || newer[name] == nil || *newer[name] <= share
	}
	return above && others
}

// choose returns which lines stay in a file of the given size: the newest of each endpoint up to its share,
// and then the newest of all others.
func (x *logIndex) choose(size, share int64) (stays []bool) {
	stays = make([]bool, len(x.lines))
	used := make([]int64, len(x.owners))
	for _, most := range []int64{share, size} {
		for i := len(x.lines) - 1; i >= 0; i-- {
			l, n := x.lines[i], int64(x.lines[i].size)
			if !stays[i] && n <= size && used[l.owner]+n <= most {
				stays[i] = true
				used[l.owner] += n
				size -= n
			}
		}
	}
	return stays
}

// rebalance writes the next older file to nextFile, if an endpoint has used up its share. Otherwise the newer
// file can be renamed unchanged.
func (l *Log) rebalance() (bool, error) {
	older, newer := filepath.Join(l.dir, oldFile), filepath.Join(l.dir, logFile)
	size := l.max / 2
	share := size / logShares
	if info, err := os.Stat(newer); err != nil || info.Size() != l.size { // the previous proxy has also written
		l.inNewer = nil
	}
	if l.inOlder != nil && l.inNewer != nil && !greedy(l.inOlder, l.inNewer, share) {
		return false, nil
	}
	x, inOlder, inNewer := &logIndex{owners: map[string]int32{}}, usage{}, usage{}
	if err := eachLine(older, func(line []byte) error { inOlder.add(line); return x.add(line) }); err != nil {
		return false, err
	}
	x.newer = len(x.lines)
	if err := eachLine(newer, func(line []byte) error { inNewer.add(line); return x.add(line) }); err != nil {
		return false, err
	}
	if l.inNewer = inNewer; !greedy(inOlder, inNewer, share) {
		return false, nil
	}
	stays := x.choose(size, share)
	f, err := os.OpenFile(filepath.Join(l.dir, nextFile), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return false, err
	}
	w, at := bufio.NewWriterSize(f, 64<<10), 0
	lost := map[string]uint64{}
	for _, path := range []string{older, newer} {
		err = errors.Join(err, eachLine(path, func(line []byte) error {
			i := at
			at++
			if i >= len(stays) {
				return fmt.Errorf("%s has grown meanwhile", path)
			}
			if stays[i] {
				_, err := w.Write(line)
				return err
			}
			if i >= x.newer {
				lost[string(endpointOf(line))]++
			}
			return nil
		}))
	}
	if err = errors.Join(err, w.Flush(), f.Close()); err != nil {
		return false, err
	}
	if l.exceeded != nil {
		for name, lines := range lost {
			l.exceeded(name, lines)
		}
	}
	return true, nil
}

// finishRotation completes a rotation after a crash. If there is no newer file, nextFile is complete.
func finishRotation(dir string) error {
	next := filepath.Join(dir, nextFile)
	_, err := os.Stat(filepath.Join(dir, logFile))
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Rename(next, filepath.Join(dir, oldFile))
	} else if err == nil {
		err = os.Remove(next)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
