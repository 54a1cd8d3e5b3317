package retention

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/log"
)

func TestRetentionWaitsForTheArchive(t *testing.T) {
	b := newBench(t)
	var said strings.Builder
	var archived log.Revision
	k := b.keeper(func(c *KeeperConfig) {
		c.MaxAge, c.Now = time.Nanosecond, func() time.Time { return time.Unix(0, b.View().TimeNS()).Add(time.Hour) }
		c.Archived = func() log.Revision { return archived }
		c.Logger = slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelError}))
	})
	first := func() log.Revision {
		t.Helper()
		if err := k.RunPending(t.Context()); err != nil {
			t.Fatal(err)
		}
		return b.h.First()
	}
	if got := first(); got != 1 {
		t.Fatalf("the archive has nothing, and the history begins at %d", got)
	}
	archived = events / 2
	if got := first(); got == 1 || got > archived+1 || said.Len() > 0 {
		t.Fatalf("the archive has revision %d, and the history begins at %d: %s", archived, got, &said)
	}
	k.MaxBytes = 1
	if got := first(); got <= archived+1 || !strings.Contains(said.String(), "the archive lacks") {
		t.Fatalf("the history is too large, and begins at %d: %s", got, &said)
	}
}
