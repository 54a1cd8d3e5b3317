package gctune

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// unlimited is the free memory of a process without a limit. Cgroup v1 shows a missing limit as a larger number.
const unlimited = math.MaxInt64 / 2

// cgroups finds out how much more memory this process may use. Libraries such as automemlimit return only the limit. They
// know neither what is in use, nor memory.high, nor a host's mount inside a cgroup namespace.
type cgroups struct {
	membership string   // the content of /proc/self/cgroup for which dirs were found
	dirs       []string // the process's cgroup, and its parents
}

// free returns how many bytes are left in the fullest cgroup above this process.
func (c *cgroups) free() int64 {
	if now := read("/proc/self", "cgroup"); now != c.membership {
		mounts, err := mountinfo.GetMounts(nil) // then no limit is known
		if err != nil {
			return unlimited
		}
		c.membership, c.dirs = now, cgroupDirs(now, mounts, os.Getpid())
	}
	free := int64(unlimited)
	for _, dir := range c.dirs {
		free = min(free, freeIn(dir))
	}
	return free
}

// Memory returns the bytes of the machine's RAM, and the lowest limit of the cgroups above this process. Without a
// limit, that is a very large number.
func Memory() (ram, limit int64) {
	var machine unix.Sysinfo_t
	_ = unix.Sysinfo(&machine) // fails only for a bad pointer
	var c cgroups
	c.free() // finds the folders
	limit = unlimited
	for _, dir := range c.dirs {
		limit = min(limit, limitOf(dir))
	}
	return int64(machine.Totalram) * int64(machine.Unit), limit
}

// cgroupDirs returns the folders of a process's memory cgroup and of its parents, as far as a mount shows them.
// membership is the content of /proc/PID/cgroup.
func cgroupDirs(membership string, mounts []*mountinfo.Info, pid int) (most []string) {
	kind, path, proof := "cgroup2", "", "cgroup.procs"
	for line := range strings.Lines(membership) {
		// ID:CONTROLLERS:PATH. A controller that is in v1 is not in v2.
		switch f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); {
		case len(f) < 3:
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			kind, path, proof = "cgroup", f[2], "memory.limit_in_bytes"
		case f[0] == "0" && kind == "cgroup2":
			path = f[2]
		}
	}
	for _, m := range mounts {
		if _, err := os.Stat(filepath.Join(m.Mountpoint, proof)); m.FSType != kind || path == "" || err != nil {
			continue
		}
		var dirs []string
		for dir := ownDir(m, path, pid); dir != ""; dir = filepath.Dir(dir) {
			dirs = append(dirs, dir)
			if dir == m.Mountpoint {
				break
			}
		}
		if len(dirs) > len(most) {
			most = dirs
		}
	}
	return most
}

// ownDir returns the folder of a process's cgroup below a mount; "" if it is not there.
func ownDir(m *mountinfo.Info, path string, pid int) string {
	// A mount from outside of the cgroup namespace has a root such as /../.., which hides the names in between.
	root := m.Root
	hidden := strings.Count(root, "/..")
	candidates := []string{m.Mountpoint}
	if hidden > 0 && root == strings.Repeat("/..", hidden) {
		candidates, _ = filepath.Glob(m.Mountpoint + strings.Repeat("/*", hidden)) // fails only for a bad pattern
		root = "/"
	}
	below, err := filepath.Rel(root, path)
	if err != nil || !filepath.IsLocal(below) {
		return ""
	}
	for _, dir := range candidates {
		dir = filepath.Join(dir, below)
		if slices.Contains(strings.Fields(read(dir, "cgroup.procs")), strconv.Itoa(pid)) {
			return dir
		}
	}
	return ""
}

// freeIn returns the limit of a cgroup, less what its processes and their BPF maps use. Caches count as free. The
// files are described in the kernel's admin-guide/cgroup-v2.rst and admin-guide/cgroup-v1/memory.rst.
func freeIn(dir string) int64 {
	limit := limitOf(dir)
	if limit == unlimited {
		return unlimited
	}
	stat := read(dir, "memory.stat")
	if v1 := read(dir, "memory.usage_in_bytes"); v1 != "" {
		return limit - number(v1, 0) + sum(stat, "total_active_file", "total_inactive_file")
	}
	return limit - number(read(dir, "memory.current"), 0) + sum(stat, "active_file", "inactive_file", "slab_reclaimable")
}

func limitOf(dir string) int64 {
	if v1 := read(dir, "memory.limit_in_bytes"); v1 != "" {
		// also of hidden parents
		return min(number(v1, unlimited), number(field(read(dir, "memory.stat"), "hierarchical_memory_limit"), unlimited))
	}
	return min(number(read(dir, "memory.max"), unlimited), number(read(dir, "memory.high"), unlimited))
}

// read returns the content of a file; "" if it cannot be read.
func read(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name)) // a cgroup without the controller lacks its files
	return string(text)
}

// number parses a number of bytes. It returns otherwise for any other text, such as "max".
func number(text string, otherwise int64) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return otherwise
	}
	return min(n, unlimited)
}

// field returns the value of a key in memory.stat.
func field(stat, key string) string {
	for line := range strings.Lines(stat) {
		if name, value, _ := strings.Cut(line, " "); name == key {
			return value
		}
	}
	return ""
}

func sum(stat string, keys ...string) (n int64) {
	for _, key := range keys {
		n += number(field(stat, key), 0)
	}
	return n
}
