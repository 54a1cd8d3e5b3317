package child

import (
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/system"
)

// ListenerOf reports whether a process listens on a unix socket, and returns its id. The id is 0 if the
// process is in another PID namespace.
func ListenerOf(path string) (pid int, listens bool) {
	c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path})
	if err != nil {
		return 0, false
	}
	defer c.Close()
	if peer, err := system.Peer(c); err == nil {
		pid = int(peer.Pid)
	}
	return pid, true
}

// Stop ends a process with SIGTERM, or with SIGKILL if it has not exited after timeout.
func Stop(pid int, timeout time.Duration) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		if err := unix.PidfdSendSignal(fd, signal, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("process %d: %w", pid, err)
		}
		if endsWithin(fd, timeout) {
			return nil
		}
	}
	return fmt.Errorf("process %d does not end", pid)
}

// endsWithin waits until a process has ended, and reports whether it did so in time.
func endsWithin(pidfd int, timeout time.Duration) bool {
	left := unix.NsecToTimespec(timeout.Nanoseconds()) // the kernel counts it down
	for {
		n, err := unix.Ppoll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, &left, nil)
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}
