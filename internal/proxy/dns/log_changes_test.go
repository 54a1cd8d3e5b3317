package dns

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestTheKernelReportsWritesToALog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "log")
	changes, stop := watchDir(dir)
	defer stop()
	for range 2 { // the second directory replaces the first
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		l, err := OpenLog(dir, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		reported := func() int {
			n, err := unix.IoctlGetInt(changes.fd, unix.TIOCINQ)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
		changes.wait(t.Context())
		before := reported()
		l.Add(1, func(b []byte) []byte { return append(b, "{}\n"...) })
		l.write()
		if reported() == before || !changes.wait(t.Context()) || reported() != 0 {
			t.Error("the write was not reported, or the report was not taken")
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if changes.wait(ctx) {
		t.Error("wait ignores its context")
	}
}
