package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dns/linkrpc"
	"github.com/varve-net/varve/internal/socket"
)

// endTimeout is how long Stop waits for the proxy to exit after each signal.
const endTimeout = 3 * time.Second

// Instance describes the proxy process that Find has found: its cluster, its node and its process id.
type Instance struct {
	Cluster, Node string
	// PID is its process id; 0 if it runs in a namespace whose processes the caller cannot see.
	PID int
}

// Find returns the proxy that answers at a unix socket; false if there is none.
func Find(ctx context.Context, path string) (Instance, bool) {
	ctx, cancel := context.WithTimeout(ctx, oldProxyTimeout)
	defer cancel()
	c := linkrpc.NewClient(path)
	defer c.Close()
	s, err := c.Status(ctx)
	if err != nil {
		return Instance{}, false
	}
	// The id in the status is from the proxy's own namespace. Here it could belong to any other process.
	pid, _ := listenerOf(path)
	return Instance{Cluster: s.Cluster, Node: s.Node, PID: pid}, true
}

// listenerOf reports whether a process listens on a unix socket, and returns its id. The id is 0 if the
// process is in another PID namespace.
func listenerOf(path string) (pid int, listens bool) {
	c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path})
	if err != nil {
		return 0, false
	}
	defer c.Close()
	if peer, err := socket.Peer(c); err == nil {
		pid = int(peer.Pid)
	}
	return pid, true
}

// Stop stops the proxy with SIGTERM, or with SIGKILL if it has not exited after endTimeout.
func (f Instance) Stop() error {
	if f.PID == 0 {
		return errors.New("the DNS proxy runs in another container; stop it there")
	}
	fd, err := unix.PidfdOpen(f.PID, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		if err := unix.PidfdSendSignal(fd, signal, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("process %d: %w", f.PID, err)
		}
		if endsWithin(fd, endTimeout) {
			return nil
		}
	}
	return fmt.Errorf("process %d does not end", f.PID)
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
