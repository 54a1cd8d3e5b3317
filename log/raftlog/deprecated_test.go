package raftlog

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

func TestDeprecatedSnapshotInterval(t *testing.T) {
	start := func(interval time.Duration) (snapshots func() int) {
		c := testConfig(t.TempDir())
		c.SnapshotThreshold, c.SnapshotInterval = 2, interval
		fill(t, open(t, c), "a", 20)
		return func() int {
			files, err := filepath.Glob(filepath.Join(c.Dir, "snapshots", "*", "state.bin"))
			if err != nil {
				t.Fatal(err)
			}
			return len(files)
		}
	}
	rare, frequent := start(time.Hour), start(5*time.Millisecond)
	testwait.True(t, "a snapshot after the interval", func() bool { return frequent() > 0 })
	if n := rare(); n != 0 {
		t.Errorf("%d snapshots before the interval has passed", n)
	}
}
