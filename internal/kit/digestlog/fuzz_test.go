package digestlog

import (
	"cmp"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/varve-net/varve/log"
)

// Read returns exactly the records with a right checksum, sorted by time. Each bit of torn spoils one record.
func FuzzRead(f *testing.F) {
	older, newer := Record{7, 1, 1.7e18, log.Hash{1}}, Record{9, 4, 1.8e18, log.Hash{2}}
	f.Add(older.append(newer.append(nil)), uint64(0))
	f.Add(append(newer.append(older.append(nil)), "half a record"...), uint64(1))
	f.Add((&Record{TimeNS: -8e18}).append(newer.append(nil)), uint64(0))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, data []byte, torn uint64) {
		var files [len(names)][]byte
		var want [len(names)][]Record
		for i := 0; len(data) >= recordSize; i, data = i+1, data[recordSize:] {
			number := func(at int) uint64 { return binary.LittleEndian.Uint64(data[at:]) }
			rec := Record{log.Revision(number(0)), number(8), int64(number(16)), log.Hash(data[24:56])}
			stored := rec.append(nil)
			if torn>>i&1 == 1 {
				stored[data[60]%recordSize] ^= data[61] | 1
			} else {
				want[i%2] = append(want[i%2], rec)
			}
			files[i%2] = append(files[i%2], stored...)
		}
		for i, name := range names {
			if err := os.WriteFile(filepath.Join(dir, name), append(files[i], data...), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		sorted := slices.Concat(want[:]...)
		slices.SortStableFunc(sorted, func(a, b Record) int { return cmp.Compare(a.TimeNS, b.TimeNS) })
		if got, err := Read(dir); err != nil || !slices.Equal(got, sorted) {
			t.Errorf("got %v, %v; want %v", got, err, sorted)
		}
	})
}
