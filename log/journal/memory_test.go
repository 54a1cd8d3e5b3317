package journal

import (
	"runtime"
	"slices"
	"testing"
)

func TestALargeAppendCopiesItsRecordsOnce(t *testing.T) {
	const size, recordSize = 8 << 20, 4 << 10
	j := open(t, Config{Dir: t.TempDir()})
	records := slices.Repeat([][]byte{make([]byte, recordSize)}, size/recordSize)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := j.Append(records...); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	// With the race detector, slices.Grow allocates twice.
	if got := after.TotalAlloc - before.TotalAlloc; got > 3*size {
		t.Errorf("records of %d bytes allocate %d", size, got)
	}
}
