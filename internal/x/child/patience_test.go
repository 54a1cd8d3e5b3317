package child

import (
	"context"
	"os"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

func TestWaitingForACPUCostsNoPatience(t *testing.T) {
	for name, c := range map[string]struct {
		runnable bool
		percent  int64 // of a CPU
		want     time.Duration
	}{
		"asleep":            {false, 0, time.Second},
		"spinning":          {true, 100, time.Second},
		"busy on four CPUs": {true, 400, time.Second},
		"starved":           {true, 5, 20 * time.Second},
		"never scheduled":   {true, 0, longestStarvation},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), longestStarvation)
			defer cancel()
			began := time.Now()
			spend(ctx, time.Second, func() activity {
				return activity{runnable: c.runnable, cpu: time.Duration(int64(time.Since(began)) * c.percent / 100)}
			})
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: waited for %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestActivityOfAProcess(t *testing.T) {
	cmd := exec.Command("sh", "-c", "while :; do :; done")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	await := func(signal os.Signal, runnable bool) {
		cmd.Process.Signal(signal)
		testwait.True(t, "the state after the signal "+signal.String(), func() bool {
			a := activityOf(cmd.Process.Pid)
			return a.runnable == runnable && a.cpu > 0
		})
	}
	await(unix.SIGCONT, true)
	await(unix.SIGSTOP, false)
}
