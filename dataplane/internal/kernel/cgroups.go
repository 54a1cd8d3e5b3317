package kernel

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// This file finds the cgroup2 to which varve attaches its programs for sockets.

// CgroupRoot returns the mount of a cgroup2 at or below a folder that contains the most processes; an empty folder means
// anywhere. It leaves out mounts that others hide. If there is none, it returns the folder, which may be a group
// inside a cgroup2.
func CgroupRoot(folder string) (string, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return "", fmt.Errorf("mounts: %w", err)
	}
	below := strings.TrimSuffix(filepath.Join("/", folder), "/") + "/"
	best, lowest := folder, ^uint64(0)
	for _, m := range mounts {
		if m.FSType != "cgroup2" || !strings.HasPrefix(m.Mountpoint+"/", below) {
			continue
		}
		// The kernel numbers groups as they are made, so a group has a lower number than all groups in it.
		if id, ok := groupAt(m.Mountpoint); ok && id < lowest {
			best, lowest = m.Mountpoint, id
		}
	}
	if best == "" {
		return "", errors.New("no cgroup2 is mounted, or other mounts hide it, so processes cannot reach services; " +
			"mount one (`mount -t cgroup2 none /run/cgroup2`), and name it with --cgroup-root")
	}
	return best, nil
}

// groupAt returns the number of the group that a path leads to, if it leads to one.
func groupAt(path string) (id uint64, ok bool) {
	var system unix.Statfs_t
	var file unix.Stat_t
	if unix.Statfs(path, &system) != nil || unix.Stat(path, &file) != nil {
		return 0, false
	}
	return file.Ino, system.Type == unix.CGROUP2_SUPER_MAGIC
}

// IsTop reports whether a group is the root of the whole hierarchy, and so has all processes.
func IsTop(group string) bool {
	_, err := os.Stat(filepath.Join(group, "cgroup.type")) // only the root lacks that file
	return err != nil
}

// IDs returns the numbers of a group and of all groups below it.
func IDs(group string) map[uint64]bool {
	ids := map[uint64]bool{}
	_ = filepath.WalkDir(group, func(path string, entry fs.DirEntry, err error) error { // groups come and go meanwhile
		if err == nil && entry.IsDir() {
			if id, ok := groupAt(path); ok {
				ids[id] = true
			}
		}
		return nil
	})
	return ids
}

// HasSelf reports whether this process is in a group, or in one below it.
func HasSelf(group string) (found bool) {
	if IsTop(group) {
		return true
	}
	pid := strconv.Itoa(os.Getpid())
	_ = filepath.WalkDir(group, func(path string, entry fs.DirEntry, err error) error { // groups come and go meanwhile
		if err == nil && entry.IsDir() {
			pids, _ := os.ReadFile(filepath.Join(path, "cgroup.procs")) // a group that is gone has no processes
			found = slices.Contains(strings.Fields(string(pids)), pid)
			if found {
				return fs.SkipAll
			}
		}
		return nil
	})
	return found
}
