package journal

import (
	"errors"
	"fmt"
	"os"

	"github.com/varve-net/varve/internal/x/durable"
)

// Shipped tells the journal that the log has the records up to a number. Compaction may then remove those that are not
// needed. The journal forgets the number at a restart.
func (j *Journal) Shipped(seq uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.shipped = max(j.shipped, min(seq, j.last))
}

// Compact removes records that the log has and for which live returns false. It calls live
// with the number of each such record. Appends can continue, and their records stay. The
// error is ErrFull if there is no room to write the remaining records. Then nothing has
// changed.
func (j *Journal) Compact(live func(seq uint64) bool) error {
	j.compacting.Lock()
	defer j.compacting.Unlock()
	j.mu.Lock()
	if j.err != nil {
		defer j.mu.Unlock()
		return j.err
	}
	// Close the last file first, because nobody may write to it while it is copied.
	if err := j.seal(); err != nil {
		defer j.mu.Unlock()
		return fmt.Errorf("journal %s: %w", j.config.Dir, wrapNoSpace(err))
	}
	closed := j.segments[: len(j.segments)-1 : len(j.segments)-1]
	newest := j.segments[len(j.segments)-1]
	var stay []position
	gone := uint64(0)
	for _, p := range j.index {
		switch {
		case p.segment == newest:
		case p.seq > j.shipped || live(p.seq):
			p.segment.hold()
			stay = append(stay, p)
		default:
			gone = p.seq
		}
	}
	j.mu.Unlock()
	if len(closed) == 0 || gone == 0 && len(closed) == 1 {
		for _, p := range stay {
			_ = p.segment.release() // only read from
		}
		return nil
	}
	if err := j.replace(closed, stay, gone); err != nil {
		return fmt.Errorf("journal %s: compact: %w", j.config.Dir, wrapNoSpace(err))
	}
	return nil
}

// seal begins another file, unless the last one is empty. A write that is running continues
// in its file, so its records stay.
func (j *Journal) seal() error {
	if j.writing || j.segments[len(j.segments)-1].size == int64(len(magic)) {
		return nil
	}
	return j.roll(j.next)
}

// replace replaces the closed files by one file with the remaining records.
func (j *Journal) replace(closed []*segment, stay []position, gone uint64) error {
	records, err := readAll(stay)
	if err != nil {
		return err
	}
	merged := &segment{dir: j.config.Dir, first: closed[0].first, size: int64(len(magic))}
	next := merged.path() + ".next"
	if merged.file, err = os.OpenFile(next, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
		return err
	}
	merged.hold()
	b := []byte(magic)
	moved := make(map[uint64]position, len(records))
	for _, r := range records {
		moved[r.Seq] = position{r.Seq, merged, int64(len(b)), len(r.Data)}
		b = appendRecord(b, r.Seq, 0, r.Data)
	}
	merged.size = int64(len(b))
	_, err = merged.file.Write(b)
	if err == nil {
		err = merged.file.Sync()
	}
	if err == nil {
		err = os.Rename(next, merged.path())
	}
	if err != nil {
		return errors.Join(err, merged.release(), os.Remove(next))
	}
	errs := []error{durable.SyncDir(j.config.Dir)}
	for _, s := range closed[1:] { // oldest first, see doc.go
		errs = append(errs, os.Remove(s.path()))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	is := make(map[*segment]bool, len(closed))
	for _, s := range closed {
		is[s] = true
	}
	index := make([]position, 0, len(j.index))
	for _, p := range j.index {
		if !is[p.segment] {
			index = append(index, p)
		} else if at, ok := moved[p.seq]; ok {
			index = append(index, at)
		}
	}
	j.index = index
	j.segments = append([]*segment{merged}, j.segments[len(closed):]...)
	j.dropped = max(j.dropped, gone)
	for _, s := range closed {
		errs = append(errs, s.release())
	}
	return errors.Join(errs...)
}

// Reset removes all records and continues after a number. It is for a journal that was lost
// while the log had more of its records.
func (j *Journal) Reset(last uint64) error {
	j.compacting.Lock()
	defer j.compacting.Unlock()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.err != nil {
		return j.err
	}
	if j.writing {
		return fmt.Errorf("journal %s: cannot reset while records are appended", j.config.Dir)
	}
	if last < j.last {
		return fmt.Errorf("journal %s: cannot reset to %d, because the last record is %d", j.config.Dir, last, j.last)
	}
	old := j.segments
	j.next, j.last = last+1, last
	if old[len(old)-1].first == j.next {
		j.segments = old[len(old)-1:]
		old = old[:len(old)-1]
	} else {
		j.segments = nil
		if err := j.roll(j.next); err != nil {
			j.segments = old
			return fmt.Errorf("journal %s: reset: %w", j.config.Dir, wrapNoSpace(err))
		}
	}
	var errs []error
	for _, s := range old {
		errs = append(errs, os.Remove(s.path()), s.release())
	}
	j.index, j.dropped, j.shipped = nil, last, last
	return errors.Join(errs...)
}
