package output

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/x/progress"
)

// erased moves the cursor up, and erases that line.
const erased = "\x1b[A\x1b[K"

func TestABarStaysUntilItIsCleared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terminal strings.Builder
		bar := &Bar{What: "nodes", w: &terminal}
		bar.Set(1, 2)
		bar.Clear()
		if terminal.Len() > 0 {
			t.Errorf("short work shows %q", &terminal)
		}
		for _, total := range []int{2, 4} { // the total may grow when all seemed done
			bar.Set(2, total)
			time.Sleep(barPause * 3 / 2)
		}
		bar.Clear()
		got := terminal.String()
		if !strings.Contains(got, "2/2 nodes") || !strings.HasSuffix(got, "2/4 nodes\n"+erased) {
			t.Errorf("long work shows %q", got)
		}
	})
}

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
	for _, want := range []string{"reading the log, 2 s", "░║ 10/30 events replayed"} {
		if !strings.Contains(got, want) || !strings.HasSuffix(got, erased) {
			t.Errorf("long work shows %q, want %q and then an empty line", got, want)
		}
	}
}
