// Package digestlog records which tables a node had in force. It stores the digest of the
// tables, with the log revision and the sequence number of the node's own facts from which
// they were made. An audit computes the digests again from the log and compares them.
//
// Two files of fixed size hold the newest records. When one is full, the other one is
// overwritten. A record has 64 bytes:
//
//	revision u64 | journal sequence u64 | time i64 | digest [32] | 0 u32 | CRC32C u32
//
// The last records may be missing after a crash of the machine, and readers skip a torn
// record: no other part of varve depends on them.
package digestlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/varve-net/varve/log"
)

// Record stands for one set of tables that was in force.
type Record struct {
	Revision   log.Revision
	JournalSeq uint64
	TimeNS     int64 // when they came into force
	Digest     log.Hash
}

const (
	recordSize = 64
	// perFile is the number of records in a file: 32768 take 2 MiB.
	perFile = 32768
)

var names = [...]string{"tables-0.digests", "tables-1.digests"}

// Recorder appends to the files of a directory. It is safe for concurrent use.
type Recorder struct {
	dir     string
	perFile int

	mu      sync.Mutex
	file    *os.File
	current int // index in names of the file that is written
	n       int // number of records in the file
	last    Record
}

// Open opens the files in a directory. It creates missing ones.
func Open(dir string) (*Recorder, error) { return open(dir, perFile) }

func open(dir string, perFile int) (*Recorder, error) {
	r := &Recorder{dir: dir, perFile: perFile}
	newest, err := r.newest()
	if err != nil {
		return nil, err
	}
	if err := r.use(newest, false); err != nil {
		return nil, err
	}
	return r, nil
}

// newest returns the index of the file whose first record is the newer one.
func (r *Recorder) newest() (int, error) {
	var firsts [len(names)]int64
	for i, name := range names {
		records, err := readFile(filepath.Join(r.dir, name))
		if err != nil {
			return 0, err
		}
		if len(records) > 0 {
			firsts[i] = records[0].TimeNS
		}
	}
	if firsts[1] > firsts[0] {
		return 1, nil
	}
	return 0, nil
}

// use selects the file to write to.
func (r *Recorder) use(i int, truncate bool) error {
	flags := os.O_RDWR | os.O_CREATE
	if truncate {
		flags |= os.O_TRUNC
	}
	f, err := os.OpenFile(filepath.Join(r.dir, names[i]), flags, 0o640)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	if r.file != nil {
		err = r.file.Close()
	}
	r.file, r.current, r.n = f, i, int(info.Size()/recordSize)
	return err
}

// Add records tables. It skips a record that differs from the previous one only in its
// time.
func (r *Recorder) Add(rec Record) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec.Revision == r.last.Revision && rec.JournalSeq == r.last.JournalSeq && rec.Digest == r.last.Digest {
		return nil
	}
	if r.n >= r.perFile {
		if err := r.use(1-r.current, true); err != nil {
			return fmt.Errorf("digests in force: %w", err)
		}
	}
	if _, err := r.file.WriteAt(rec.append(nil), int64(r.n)*recordSize); err != nil {
		return fmt.Errorf("digests in force: %w", err)
	}
	r.n++
	r.last = rec
	return nil
}

// All returns all records, sorted by time.
func (r *Recorder) All() ([]Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []Record
	for _, i := range []int{1 - r.current, r.current} {
		records, err := readFile(filepath.Join(r.dir, names[i]))
		if err != nil {
			return nil, err
		}
		all = append(all, records...)
	}
	return all, nil
}

// Close closes the file.
func (r *Recorder) Close() error { return r.file.Close() }

// Read returns the records that a node wrote to a directory.
func Read(dir string) ([]Record, error) {
	var all []Record
	for _, name := range names {
		records, err := readFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		all = append(all, records...)
	}
	slices.SortStableFunc(all, func(a, b Record) int { return cmp.Compare(a.TimeNS, b.TimeNS) })
	return all, nil
}

func readFile(path string) ([]Record, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var out []Record
	for ; len(b) >= recordSize; b = b[recordSize:] {
		if log.Checksum(b[:60]) != binary.LittleEndian.Uint32(b[60:]) {
			continue
		}
		rec := Record{
			Revision:   log.Revision(binary.LittleEndian.Uint64(b)),
			JournalSeq: binary.LittleEndian.Uint64(b[8:]),
			TimeNS:     int64(binary.LittleEndian.Uint64(b[16:])),
		}
		copy(rec.Digest[:], b[24:56])
		out = append(out, rec)
	}
	return out, nil
}

func (rec *Record) append(b []byte) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(rec.Revision))
	b = binary.LittleEndian.AppendUint64(b, rec.JournalSeq)
	b = binary.LittleEndian.AppendUint64(b, uint64(rec.TimeNS))
	b = append(b, rec.Digest[:]...)
	b = binary.LittleEndian.AppendUint32(b, 0)
	return binary.LittleEndian.AppendUint32(b, log.Checksum(b[start:]))
}
