//go:build linux

package doctor

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/durable"
)

// fileSystem describes the file system on which path is, or would be made. dir is the nearest folder that exists.
func fileSystem(path string) (fs unix.Statfs_t, dir string, err error) {
	for dir = path; ; dir = filepath.Dir(dir) {
		if err = unix.Statfs(dir, &fs); err == nil {
			return fs, dir, nil
		}
		if !errors.Is(err, unix.ENOENT) || dir == filepath.Dir(dir) {
			return fs, dir, fmt.Errorf("%s: %w", dir, err)
		}
	}
}

func readOnly(path, dir, setting, breaks string) Finding {
	return Finding{
		Severity: Fault, Problem: path + " is on a read-only file system", Breaks: breaks,
		Remedy: fmt.Sprintf("before the first start, choose another folder with --%s; or: mount -o remount,rw $(findmnt -no TARGET -T %s)",
			setting, dir),
	}
}

const noStart = "the agent does not start"

func (c Config) checkBPFFS() ([]Finding, error) {
	if !strings.Contains(c.read("/proc/filesystems"), "\tbpf\n") {
		return []Finding{
			{Severity: Fault, Problem: "the kernel has no bpffs", Breaks: noStart, Remedy: "boot a kernel with CONFIG_BPF_SYSCALL"},
		}, nil
	}
	fs, dir, err := fileSystem(c.BPFRoot)
	// The agent mounts a bpffs on a folder that exists, or that it can make.
	mountable := fs.Type != unix.BPF_FS_MAGIC && (dir == c.BPFRoot || dir == "/sys/fs/bpf")
	if err != nil || mountable || fs.Flags&unix.ST_RDONLY == 0 {
		return nil, err
	}
	return []Finding{readOnly(c.BPFRoot, dir, "bpf-root", noStart)}, nil
}

func (c Config) checkCgroup() ([]Finding, error) {
	if !c.FindCgroup || strings.Contains(c.read("/proc/self/mountinfo"), " - cgroup2 ") {
		return nil, nil
	}
	return []Finding{{
		Severity: Warning, Problem: "no cgroup2 is mounted", Breaks: "the node's processes cannot reach services",
		Remedy: "mkdir -p /run/cgroup2 && mount -t cgroup2 none /run/cgroup2",
	}}, nil
}

func (c Config) checkState() ([]Finding, error) {
	fs, dir, err := fileSystem(c.StateDir)
	if err != nil {
		return nil, err
	}
	f := Finding{
		Severity: Fault,
		Breaks:   "the node cannot store events",
		Remedy:   "delete files there, or copy the directory to another disk and set --state-dir; to see the use: df -h " + dir,
	}
	switch free := fs.Bavail * uint64(fs.Frsize); {
	case fs.Flags&unix.ST_RDONLY != 0:
		f = readOnly(c.StateDir, dir, "state-dir", f.Breaks)
	case free < durable.ReserveBytes:
		f.Problem = fmt.Sprintf("the file system of %s has %d MiB free, and the log leaves %d MiB",
			c.StateDir, free>>20, durable.ReserveBytes>>20)
	case fs.Files > 0 && fs.Ffree < durable.ReserveFiles:
		f.Problem = fmt.Sprintf("the file system of %s has only %d free inodes", c.StateDir, fs.Ffree)
	default:
		return nil, nil
	}
	return []Finding{f}, nil
}

func checkClock() ([]Finding, error) { return clockFindings(time.Now()), nil }

// firstYear is before this code was written. A machine without a hardware clock starts in 1970, or on the day on
// which its system was built.
const firstYear = 2025

func clockFindings(now time.Time) []Finding {
	if now.Year() >= firstYear {
		return nil
	}
	return []Finding{{
		Severity: Fault, Problem: "the clock is not set: it shows " + now.UTC().Format(time.DateOnly),
		Breaks: "certificates of other nodes count as not yet valid, and events get wrong times", Remedy: "timedatectl set-ntp true",
	}}
}
