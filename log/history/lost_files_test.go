package history

import (
	"os"
	"testing"
)

// A power loss can empty several files. Their records can then be appended again, and do not count as lost.
func TestLastSegmentsAreEmpty(t *testing.T) {
	dir := t.TempDir()
	records, files := write(t, dir, 60, 1024)
	for _, file := range files[len(files)-2:] {
		if err := os.Truncate(file, 0); err != nil {
			t.Fatal(err)
		}
	}
	h := open(t, dir, 1024)
	defer closeHistory(t, h)
	last, _ := h.Last()
	if err := h.Append(records[last:]); err != nil {
		t.Fatal(err)
	}
	sameRecords(t, read(t, h, 1, 60), records)
	if lost := h.Lost(); len(lost) > 0 {
		t.Errorf("lost: %v", lost)
	}
}
