package testcluster

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"time"
)

// Bounds are the most that one step of a test may cost.
type Bounds struct {
	Time     time.Duration
	AgentMiB int // the agent's peak memory
}

// Bounded takes a step, logs its time and the peak memory of a machine's agent, and returns the step's error. The test
// fails if the step exceeds the bounds. The step's context ends when the time is over.
func (k *Kit) Bounded(m *Machine, most Bounds, name string, step func(context.Context) error) error {
	k.Helper()
	k.ResetPeak(m.Agent.PID())
	ctx, cancel := context.WithTimeout(k.Context(), most.Time)
	defer cancel()
	began := time.Now()
	err := step(ctx)
	mib := k.PeakMiB(m.Agent.PID())
	k.Logf("%s: %.1f s, %d MiB", name, time.Since(began).Seconds(), mib)
	if ctx.Err() != nil || mib > most.AgentMiB {
		k.Errorf("%s: the agent has %d MiB after %s", name, mib, time.Since(began))
	}
	return err
}

// ResetPeak makes the kernel forget the highest use of memory of a process; see proc(5).
func (k *Kit) ResetPeak(pid int) {
	k.Helper()
	k.Must(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0o600))
}

// PeakMiB returns the highest use of memory of a process since its start, or since [Kit.ResetPeak].
func (k *Kit) PeakMiB(pid int) int {
	k.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	k.Must(err)
	peak := regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)
	if peak == nil {
		k.Fatalf("process %d has ended", pid)
	}
	kib, err := strconv.Atoi(string(peak[1]))
	k.Must(err)
	return kib >> 10
}
