package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dns/linkrpc"
)

// endPatience is how long a proxy may take to end. Then it is killed.
const endPatience = 3 * time.Second

// Found is a running proxy.
type Found struct {
	Cluster, Node string
	// PID is its process id; 0 if it runs in a namespace whose processes the caller cannot see.
	PID int
}

// Find returns the proxy that answers at a unix socket; false if there is none.
func Find(ctx context.Context, socket string) (Found, bool) {
	ctx, cancel := context.WithTimeout(ctx, beforePatience)
	defer cancel()
	c := linkrpc.NewClient(socket)
	defer c.Close()
	s, err := c.Status(ctx)
	if err != nil {
		return Found{}, false
	}
	// The id in the status is from the proxy's own namespace. Here it could belong to any other process.
	return Found{Cluster: s.Cluster, Node: s.Node, PID: listenerOf(ctx, socket)}, true
}

// listenerOf asks the kernel which process listens at a unix socket; 0: it does not say.
func listenerOf(ctx context.Context, socket string) (pid int) {
	c, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return 0
	}
	defer c.Close()
	pid, _ = peerOf(c.(*net.UnixConn)) //nolint:forcetypeassert // the network is "unix"
	return pid
}

// End ends the proxy. If that takes too long, it kills the process.
func (f Found) End() error {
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
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if n, err := unix.Poll(fds, int(endPatience.Milliseconds())); err == nil && n > 0 {
			return nil
		}
	}
	return fmt.Errorf("process %d does not end", f.PID)
}
