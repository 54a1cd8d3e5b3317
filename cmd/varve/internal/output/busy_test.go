package output

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/progress"
)

func TestOnlyLongWorkShowsItsProgress(t *testing.T) {
	shown := func(took time.Duration) string {
		var terminal strings.Builder
		synctest.Test(t, func(*testing.T) {
			stop := make(chan struct{})
			time.AfterFunc(quietTime+barPause, func() { progress.Report("events replayed", 10, 30) })
			time.AfterFunc(took, func() { close(stop) })
			drawBusy(&terminal, "reading the log", stop)
		})
		return terminal.String()
	}
	if got := shown(time.Second); got != "" {
		t.Errorf("short work shows %q", got)
	}
	got := shown(4 * time.Second)
	for _, want := range []string{"reading the log, 2 s", "░ 10/30 events replayed"} {
		if !strings.Contains(got, want) || !strings.HasSuffix(got, "\r\x1b[K") {
			t.Errorf("long work shows %q, want %q and then an empty line", got, want)
		}
	}
}
