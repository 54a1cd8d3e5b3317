package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// damagedSuffix is added to the name of the directory for the files of a damaged journal.
const damagedSuffix = ".damaged"

// Salvage moves a journal that Open found damaged to DIR.damaged, and replaces an earlier
// one there. It creates a new journal with all records that can still be read, in order,
// with new numbers after the old ones. It returns how many these are. Some records in
// between may be missing. The old journal must be closed.
func Salvage(c Config) (kept int, err error) {
	aside := filepath.Clean(c.Dir) + damagedSuffix
	if err := os.RemoveAll(aside); err != nil {
		return 0, fmt.Errorf("journal: %w", err)
	}
	if err := os.Rename(c.Dir, aside); err != nil {
		return 0, fmt.Errorf("journal: %w", err)
	}
	files, err := filepath.Glob(filepath.Join(aside, "*"+suffix))
	if err != nil {
		return 0, fmt.Errorf("journal: %w", err)
	}
	j, err := Open(c)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, j.Close()) }()
	last := uint64(0)
	var records [][]byte
	for _, file := range files { // sorted by number
		b, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, fmt.Errorf("journal: %w", err)
		}
		records, last = salvageRecords(records, b, last)
	}
	if err := j.Reset(last); err != nil {
		return 0, err
	}
	// Use several writes, so that a crash cannot destroy all records.
	for len(records) > 0 {
		n := min(len(records), 1024)
		if _, err := j.Append(records[:n]...); err != nil {
			return kept, err
		}
		kept += n
		records = records[n:]
	}
	return kept, nil
}

// maxSeqGap is the largest step from one record's number to the next. A record with a larger step counts as damaged, and
// its checksum is not computed.
const maxSeqGap = 1 << 32

// salvageRecords adds the valid records in b with numbers above last, wherever they begin.
func salvageRecords(records [][]byte, b []byte, last uint64) (all [][]byte, newest uint64) {
	follows := func(whole []byte) bool { r, ok := recordOf(whole); return ok && r.seq > last && r.seq-last < maxSeqGap }
	for {
		whole, at := format.Find(b, follows)
		if at < 0 {
			return records, last
		}
		r, _ := recordOf(whole)
		records, last, b = append(records, r.data), r.seq, b[at+len(whole):]
	}
}
