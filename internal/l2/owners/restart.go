package owners

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// SystemdRestarts reports whether systemd is stopping this process as a part of a restart. It is false for a process
// that is no service of systemd.
func SystemdRestarts(ctx context.Context) (bool, error) {
	if os.Getenv("INVOCATION_ID") == "" { // systemd sets it for each unit
		return false, nil
	}
	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return false, err
	}
	jobs, err := exec.CommandContext(ctx, "systemctl", "list-jobs", "--no-legend", "--full").Output()
	if err != nil {
		return false, fmt.Errorf("systemctl list-jobs: %w", err)
	}
	return hasRestartJob(string(cgroups), string(jobs)), nil
}

// hasRestartJob looks for the unit of a process in lines of the form "JOB UNIT TYPE STATE".
func hasRestartJob(cgroups, jobs string) bool {
	var units []string
	for line := range strings.Lines(cgroups) {
		units = append(units, path.Base(strings.TrimSpace(line)))
	}
	for line := range strings.Lines(jobs) {
		if f := strings.Fields(line); len(f) >= 3 && f[2] == "restart" && slices.Contains(units, f[1]) {
			return true
		}
	}
	return false
}
