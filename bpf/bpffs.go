package bpf

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// systemBPFFS is the usual place of the machine's bpffs. The kernel creates this folder of
// sysfs for it, and nobody can create other folders there.
const systemBPFFS = "/sys/fs/bpf"

// MountBPFFS mounts a bpffs on dir that only root can read, unless dir is on one already.
// If necessary, it creates dir. It reports whether it mounted. If dir is below /sys/fs/bpf
// and the machine has no bpffs there yet, it also mounts that one, but does not report it.
func MountBPFFS(dir string) (mounted bool, err error) {
	if err := mountSystemBPFFS(dir); err != nil {
		return false, err
	}
	if ok, err := onBPFFS(dir); err == nil && ok {
		return false, os.MkdirAll(dir, 0o700)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return false, fmt.Errorf("bpffs: %w; mount one on an existing folder above it (mount -t bpf bpf /sys/fs/bpf), or choose with --bpf-root a folder that can be created", err)
	}
	if ok, err := onBPFFS(dir); err != nil || ok {
		return false, err
	}
	if err := mountBPFFS(dir); err != nil {
		return false, err
	}
	return true, nil
}

func mountBPFFS(dir string) error {
	flags := uintptr(unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC | unix.MS_RELATIME)
	if err := unix.Mount("bpffs", dir, "bpf", flags, "mode=0700"); err != nil {
		return fmt.Errorf("bpffs: mount %s: %w", dir, err)
	}
	return nil
}

// mountSystemBPFFS mounts the machine's bpffs if dir needs it and it is missing.
func mountSystemBPFFS(dir string) error {
	if !strings.HasPrefix(filepath.Clean(dir), systemBPFFS+"/") {
		return nil
	}
	var st unix.Statfs_t
	if err := unix.Statfs(systemBPFFS, &st); err != nil {
		return fmt.Errorf("bpffs: statfs %s: %w; mount sysfs on /sys, or choose another folder for the pins", systemBPFFS, err)
	}
	if int64(st.Type) != unix.SYSFS_MAGIC { //nolint:unconvert // 32 bits on other architectures
		return nil
	}
	return mountBPFFS(systemBPFFS)
}

// UnmountBPFFS unmounts the bpffs that MountBPFFS mounted on dir. That removes all pins
// there: links are detached, and maps disappear when nobody uses them.
func UnmountBPFFS(dir string) error {
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("bpffs: unmount %s: %w", dir, err)
	}
	return nil
}

// onBPFFS reports whether dir is on a bpffs. If dir does not exist, it checks the nearest
// existing parent.
func onBPFFS(dir string) (bool, error) {
	var st unix.Statfs_t
	for {
		err := unix.Statfs(dir, &st)
		if err == nil {
			return int64(st.Type) == unix.BPF_FS_MAGIC, nil //nolint:unconvert // 32 bits on other architectures
		}
		parent := filepath.Dir(dir)
		if !errors.Is(err, fs.ErrNotExist) || parent == dir {
			return false, fmt.Errorf("bpffs: statfs %s: %w", dir, err)
		}
		dir = parent
	}
}

// RemoveAll removes everything below pinDir from the kernel, for all layouts. It first
// detaches programs, beginning with those for packets from containers, and then removes the
// pins of maps. Containers lose their network. Call it in the interfaces' network
// namespace, like Attach. If there is nothing, that is no error. It leaves other files in
// pinDir.
func RemoveAll(pinDir string) error {
	layouts, err := os.ReadDir(pinDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("pins: %w", err)
	}
	for _, l := range layouts {
		if _, ok := isLayout(l.Name()); !ok || !l.IsDir() {
			continue
		}
		if err := removeLayout(filepath.Join(pinDir, l.Name())); err != nil {
			return fmt.Errorf("pins: %w", err)
		}
	}
	return nil
}

func removeLayout(dir string) error {
	if err := errors.Join(detachSockets(dir), detachSockOps(dir)); err != nil {
		return err
	}
	for _, h := range allHooks {
		paths, err := filepath.Glob(filepath.Join(dir, "links", "[0-9]*-"+h.suffix))
		if err != nil {
			return err
		}
		for _, path := range paths {
			p, err := parsePin(path)
			if err != nil {
				return err
			}
			if err := removePin(p.path, p.ifindex, p.hook); err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
		}
	}
	return os.RemoveAll(dir)
}

// IsPrivate reports whether the machine's first process cannot see the bpffs of dir. Such a
// bpffs disappears, with all its pins, when the last process in this mount namespace ends.
func IsPrivate(dir string) (bool, error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return false, fmt.Errorf("bpffs: %w", err)
	}
	ofInit, err := os.Open("/proc/1/mountinfo")
	if err != nil {
		return false, fmt.Errorf("bpffs: %w", err)
	}
	defer ofInit.Close()
	mounts, err := mountinfo.GetMountsFromReader(ofInit, nil)
	if err != nil {
		return false, fmt.Errorf("bpffs: %w", err)
	}
	for _, m := range mounts {
		if unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == st.Dev {
			return false, nil
		}
	}
	return true, nil
}
