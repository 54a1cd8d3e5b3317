package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/filelock"
	"github.com/varve-net/varve/internal/x/frame"
)

const (
	magic        = "varve journal 1\n"
	suffix       = ".journal"
	recordHeader = 4 + 4 + 8 + 4
)

// format is that of a record. Its body is: number u64 | earlier records in the same write u32 | data.
var format = frame.Format{BodyOnly: true, Fixed: recordHeader - frame.Header}

// segment is a file of the journal. It is open while somebody holds it.
type segment struct {
	dir   string
	first uint64 // the lowest possible number of its records
	file  *os.File
	size  int64 // end of the valid records
	zeros int64 // end of the zeros after that, if greater than size
	holds atomic.Int32
	// inherited says that an earlier process wrote the file, and that it was not synced since. Open and Close leave that
	// to the next write, so that a slow disk does not delay a restart.
	inherited bool
}

func segmentPath(dir string, first uint64) string {
	return filepath.Join(dir, durable.Name(first, suffix))
}

func (s *segment) path() string { return segmentPath(s.dir, s.first) }

func (s *segment) hold() { s.holds.Add(1) }

// release closes the file after the last hold.
func (s *segment) release() error {
	if s.holds.Add(-1) > 0 {
		return nil
	}
	return s.file.Close()
}

// listSegments returns the first numbers of all files, sorted. It removes the file of an
// interrupted compaction.
func listSegments(dir string) ([]uint64, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var firsts []uint64
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), suffix+".next") {
			if err := os.Remove(filepath.Join(dir, e.Name())); err != nil {
				return nil, err
			}
		}
		if !strings.HasSuffix(e.Name(), suffix) {
			continue
		}
		first, ok := durable.Number(e.Name(), suffix)
		if !ok {
			return nil, fmt.Errorf("%s: %w: its name is not a number", e.Name(), ErrDamaged)
		}
		firsts = append(firsts, first)
	}
	slices.Sort(firsts)
	return firsts, nil
}

func openSegment(dir string, first uint64) (*segment, error) {
	s := &segment{dir: dir, first: first}
	var err error
	if s.file, err = os.OpenFile(s.path(), os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	s.hold()
	return s, nil
}

// createSegment creates a durable, empty file.
func createSegment(dir string, first uint64) (*segment, error) {
	s := &segment{dir: dir, first: first, size: int64(len(magic))}
	var err error
	if s.file, err = os.OpenFile(s.path(), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
		return nil, err
	}
	s.hold()
	_, err = s.file.WriteString(magic)
	if err == nil {
		err = s.file.Sync()
	}
	if err == nil {
		err = durable.SyncDir(dir)
	}
	if err != nil {
		return nil, errors.Join(err, s.release(), os.Remove(s.path()))
	}
	return s, nil
}

func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := filelock.Try(f); err != nil {
		if errors.Is(err, filelock.ErrLocked) {
			err = ErrLocked
		}
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// appendRecord adds a record. before is the number of earlier records in the same write.
func appendRecord(b []byte, seq uint64, before int, data []byte) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint64(frame.Begin(b), seq)
	b = binary.LittleEndian.AppendUint32(b, uint32(before))
	return format.End(append(b, data...), start)
}

// record is a record in a file. began is the number of the first one in the same write.
type record struct {
	seq, began uint64
	data       []byte
}

// recordOf reads a whole frame, without checking its CRC. ok is false if no record can have
// this content.
func recordOf(whole []byte) (r record, ok bool) {
	seq, before := binary.LittleEndian.Uint64(whole[frame.Header:]), uint64(binary.LittleEndian.Uint32(whole[frame.Header+8:]))
	r = record{seq, seq - before, whole[recordHeader:]}
	return r, before < seq && len(r.data) <= MaxRecord
}

// parseRecord reads the record at the start of b. ok is false if it is not valid.
func parseRecord(b []byte) (r record, ok bool) {
	whole := format.Cut(b)
	if whole == nil {
		return r, false
	}
	r, ok = recordOf(whole)
	return r, ok && format.Check(whole) == ""
}

// scan calls fn for every record of the file. In the newest file, it cuts off everything
// after the last valid record.
func (s *segment) scan(newest bool, fn func(seq uint64, offset int64, data []byte) error) error {
	b, err := io.ReadAll(io.NewSectionReader(s.file, 0, 1<<62))
	if err != nil {
		return err
	}
	s.inherited = newest
	if newest && len(b) <= len(magic) && string(b) != magic && strings.HasPrefix(magic, strings.TrimRight(string(b), "\x00")) {
		// A crash came after the file was created and before its header was durable.
		if _, err := s.file.WriteAt([]byte(magic), 0); err != nil {
			return err
		}
		s.size = int64(len(magic))
		return nil
	}
	if !strings.HasPrefix(string(b), magic) {
		return fmt.Errorf("%w: no header", ErrDamaged)
	}
	offset := len(magic)
	last := s.first - 1
	for offset < len(b) {
		r, ok := parseRecord(b[offset:])
		if !ok {
			break
		}
		if r.seq <= last {
			return fmt.Errorf("%w: record %d after %d", ErrDamaged, r.seq, last)
		}
		if err := fn(r.seq, int64(offset), r.data); err != nil {
			return err
		}
		last = r.seq
		offset += recordHeader + len(r.data)
	}
	s.size = int64(offset)
	if offset == len(b) {
		return nil
	}
	rest := b[offset:]
	if newest && len(bytes.Trim(rest, "\x00")) == 0 {
		s.zeros = int64(len(b))
		return nil
	}
	if !newest || laterWrite(rest, last+1) {
		return fmt.Errorf("%w: at byte %d", ErrDamaged, offset)
	}
	return s.file.Truncate(s.size)
}

// laterWrite reports whether b contains a record from a write that began after the record with this number. If so, the
// lost record was durable once: the file is damaged, and not just cut off by a crash.
func laterWrite(b []byte, lost uint64) bool {
	_, at := format.Find(b, func(whole []byte) bool { r, ok := recordOf(whole); return ok && r.began > lost })
	return at >= 0
}

// reserveBytes is how far the newest file is filled with zeros in advance. fdatasync is
// twice as fast if the size of a file does not change. A reader treats the zeros like an
// incomplete write.
const reserveBytes = 1 << 20

// reserve makes room for n bytes after size. If the disk is full, it does nothing. Then the
// write makes the file larger, or fails.
func (s *segment) reserve(n int64) {
	if s.size+n <= s.zeros {
		return
	}
	from := max(s.size, s.zeros)
	if _, err := s.file.WriteAt(make([]byte, s.size+n+reserveBytes-from), from); err != nil {
		_ = s.file.Truncate(from) // the previous end
		return
	}
	s.zeros = s.size + n + reserveBytes
}

// trim removes the zeros, because only the newest file may contain anything except records. It does not sync.
func (s *segment) trim() error {
	if s.zeros <= s.size {
		return nil
	}
	if err := s.file.Truncate(s.size); err != nil {
		return fmt.Errorf("%s: %w", filepath.Base(s.path()), err)
	}
	s.zeros = 0
	return nil
}

// append writes complete records after size, and makes them durable. The caller must update
// size. After an ErrFull, the file is unchanged.
func (s *segment) append(records []byte) error {
	if s.inherited {
		if err := durable.SyncData(s.file); err != nil {
			return err
		}
		s.inherited = false
	}
	s.reserve(int64(len(records)))
	if _, err := s.file.WriteAt(records, s.size); err != nil {
		err = wrapNoSpace(err)
		if errors.Is(err, ErrFull) {
			s.zeros = 0
			if cut := s.file.Truncate(s.size); cut != nil {
				return fmt.Errorf("%v, and cannot be cut: %w", err, cut) //nolint:errorlint // ErrFull would say that the file is unchanged
			}
		}
		return err
	}
	return durable.SyncData(s.file)
}

// read adds records that follow each other directly.
func (s *segment) read(to []Record, places []position) ([]Record, error) {
	start := places[0].offset
	b := make([]byte, places[len(places)-1].end()-start)
	if _, err := s.file.ReadAt(b, start); err != nil {
		return to, fmt.Errorf("record %d: %w", places[0].seq, err)
	}
	for _, p := range places {
		r, ok := parseRecord(b[p.offset-start : p.end()-start])
		if !ok || r.seq != p.seq {
			return to, fmt.Errorf("record %d: %w: %s at byte %d", p.seq, ErrDamaged, filepath.Base(s.path()), p.offset)
		}
		to = append(to, Record{p.seq, r.data})
	}
	return to, nil
}
