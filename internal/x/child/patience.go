package child

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// longestStarvation is how long a process may wait for a CPU before it counts as hung.
	longestStarvation = time.Minute
	// clockTick is the unit of CPU times in /proc.
	clockTick = 10 * time.Millisecond
)

// WithPatience returns a context for a call to a process. It ends when the process has had the time patience to answer.
// Time in which the process waits for a CPU does not count, for up to a minute. Time in which it runs, sleeps or is stopped
// does. If the process is gone, or pid is 0, all time counts.
func WithPatience(ctx context.Context, pid int, patience time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, longestStarvation)
	go func() {
		defer cancel()
		spend(ctx, patience, func() activity { return activityOf(pid) })
	}()
	return ctx, cancel
}

// activity is what the scheduler knows about a process.
type activity struct {
	runnable bool          // a thread runs, or waits for a CPU
	cpu      time.Duration // used since its start
}

// spend returns when patience is used up, or ctx ends. It counts rounds, since this process may be starved too.
func spend(ctx context.Context, patience time.Duration, look func() activity) {
	before := look()
	for patience > 0 && timing.Sleep(ctx, poll) {
		now := look()
		if now.runnable {
			patience -= min(poll, now.cpu-before.cpu)
		} else {
			patience -= poll
		}
		before = now
	}
}

func activityOf(pid int) activity {
	a := readStat(fmt.Sprintf("/proc/%d/stat", pid))
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // the pattern is valid
	for _, thread := range threads {
		a.runnable = a.runnable || readStat(thread).runnable
	}
	return a
}

// readStat reads a file in the format of proc_pid_stat(5). A missing file gives the zero activity.
func readStat(path string) activity {
	const state, userTime, systemTime = 0, 11, 12 // after the name, which may have spaces
	text, err := os.ReadFile(path)
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	if err != nil || len(fields) <= systemTime {
		return activity{}
	}
	user, _ := strconv.ParseInt(fields[userTime], 10, 64)     // the kernel writes numbers
	system, _ := strconv.ParseInt(fields[systemTime], 10, 64) // as for user
	return activity{runnable: fields[state] == "R", cpu: time.Duration(user+system) * clockTick}
}
