package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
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

// awaitProxy returns when the proxy runs in a cgroup.
func awaitProxy(ctx context.Context, cgroup string) error {
	return retry(ctx, func() error {
		processes, err := processesOf(cgroup)
		for _, args := range processes {
			if len(args) > 1 && args[1] == "dns-proxy" {
				return nil
			}
		}
		return errors.Join(err, errors.New("the agent has not started its proxy"))
	})
}

// closeCgroup ends the processes of a cgroup, and removes it.
func closeCgroup(c *testns.Cgroup) error {
	return errors.Join(os.WriteFile(filepath.Join(c.Path(), "cgroup.kill"), []byte("1"), 0), c.Close())
}
