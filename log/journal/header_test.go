package journal

import (
	"os"
	"testing"
)

// After a power loss, a new file may have its size, but not all of its header.
func TestATornHeaderIsNoDamage(t *testing.T) {
	for _, kept := range []int{0, 5} {
		dir := t.TempDir()
		header := make([]byte, len(magic))
		copy(header, magic[:kept])
		if err := os.WriteFile(segmentPath(dir, 7), header, 0o600); err != nil {
			t.Fatal(err)
		}
		if first, err := open(t, Config{Dir: dir}).Append(data(7)); err != nil || first != 7 {
			t.Errorf("%d bytes kept: record %d, %v", kept, first, err)
		}
	}
}
