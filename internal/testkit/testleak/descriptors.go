package testleak

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// descriptor is an open file descriptor of a process.
type descriptor struct {
	// name is what /proc calls it: "/var/lib/varve/lock", "socket:[1234]", "anon_inode:bpf-map".
	name string
	// inherited says that the parent process has opened it. Go opens all others with O_CLOEXEC.
	inherited bool
	// pid is the process of a pidfd.
	pid string
}

// descriptors counts the open descriptors of a process.
func descriptors(pid int) (map[descriptor]int, error) {
	dir := fmt.Sprint("/proc/", pid)
	entries, err := os.ReadDir(filepath.Join(dir, "fd"))
	if err != nil {
		return nil, err
	}
	open := map[descriptor]int{}
	for _, e := range entries {
		name, linkErr := os.Readlink(filepath.Join(dir, "fd", e.Name()))
		info, infoErr := os.ReadFile(filepath.Join(dir, "fdinfo", e.Name()))
		if err := errors.Join(linkErr, infoErr); errors.Is(err, fs.ErrNotExist) {
			continue // closed meanwhile
		} else if err != nil {
			return nil, err
		}
		if strings.HasPrefix(name, "pipe:") && isSplicePipe(filepath.Join(dir, "fd", e.Name())) {
			continue
		}
		var position int64
		var flags int
		if _, err := fmt.Sscanf(string(info), "pos: %d\nflags: %o", &position, &flags); err != nil {
			return nil, fmt.Errorf("descriptor %s of process %d: %w", e.Name(), pid, err)
		}
		_, pid, _ := strings.Cut(string(info), "\nPid:\t")
		pid, _, _ = strings.Cut(pid, "\n")
		open[descriptor{name: name, inherited: flags&unix.O_CLOEXEC == 0, pid: pid}]++
	}
	return open, nil
}

// isSplicePipe returns whether a pipe is one of those that io.Copy keeps in a pool, to copy between sockets. Only the
// garbage collector closes them. They are known by their size (internal/poll/splice_linux.go).
func isSplicePipe(path string) bool {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	size, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
	return err == nil && size == 1<<20
}

// ownDescriptors is descriptors for this process. It first makes the Go runtime open those of its poller, which it
// never closes.
func ownDescriptors() (map[descriptor]int, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(r.Close(), w.Close()); err != nil {
		return nil, err
	}
	return descriptors(os.Getpid())
}

// isUnique returns whether the name cannot come back after the descriptor was closed.
func (d descriptor) isUnique() bool {
	return strings.HasPrefix(d.name, "socket:") || strings.HasPrefix(d.name, "pipe:") || strings.HasSuffix(d.name, " (deleted)")
}

func (d descriptor) grown(before, after int) error {
	return fmt.Errorf("%s has %d descriptors, and had %d before", d.name, after, before)
}
