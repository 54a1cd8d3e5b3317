package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// cgroupTime returns the processor time of all processes that are or were in a cgroup.
func cgroupTime(cgroup string) (time.Duration, error) {
	text, err := os.ReadFile(filepath.Join(cgroup, "cpu.stat"))
	if err != nil {
		return 0, err
	}
	var used int64
	if _, err := fmt.Sscanf(string(text), "usage_usec %d", &used); err != nil {
		return 0, fmt.Errorf("%s: cpu.stat: %w", cgroup, err)
	}
	return time.Duration(used) * time.Microsecond, nil
}

// awaitIdle returns when the processes of a cgroup use less than a twentieth of a processor.
func awaitIdle(ctx context.Context, cgroup string) error {
	const pause = 200 * time.Millisecond
	//testwait:other it measures the processor time of each pause
	for before := -pause; ; {
		used, err := cgroupTime(cgroup)
		if err != nil || used-before < pause/20 {
			return err
		}
		before = used
		if err := sleep(ctx, pause); err != nil {
			return fmt.Errorf("its processes stay busy: %w", err)
		}
	}
}

// highestMemory looks at a cgroup until ctx ends, and returns the highest resident memory of its processes, in kB.
func highestMemory(ctx context.Context, cgroup string) (highest int, err error) {
	//testwait:other it takes samples until ctx ends
	for sleep(ctx, 20*time.Millisecond) == nil {
		pids, err := os.ReadFile(filepath.Join(cgroup, "cgroup.procs"))
		if err != nil {
			return 0, err
		}
		// A child shows the memory of its parent until it runs its own program. So each program counts once.
		programs, sum := map[string]bool{}, 0
		for text := range strings.FieldsSeq(string(pids)) {
			pid, err := strconv.Atoi(text)
			if err != nil {
				return 0, err
			}
			program, ended := os.Readlink("/proc/" + text + "/exe")
			if kB, err := procStatus(pid, "VmRSS"); ended == nil && err == nil && !programs[program] {
				programs[program], sum = true, sum+kB
			}
		}
		highest = max(highest, sum)
	}
	return highest, nil
}
