//go:build linux

package proxy

import (
	"context"
	"errors"
	"time"

	"github.com/varve-net/varve/internal/x/child"
)

// endTimeout is how long Stop waits for the proxy to exit after each signal.
const endTimeout = 3 * time.Second

// Process describes the proxy process that Find has found: its cluster, its node and its process id.
type Process struct {
	Cluster, Node string
	// PID is its process id; 0 if it runs in a namespace whose processes the caller cannot see.
	PID int
}

// FindProcess returns the proxy that answers at a unix socket; false if there is none.
func FindProcess(ctx context.Context, path string) (Process, bool) {
	// The id in the status is from the proxy's own namespace. Here it could belong to any other process.
	pid, _ := child.ListenerOf(path)
	ctx, cancel := child.WithPatience(ctx, pid, oldProxyTimeout)
	defer cancel()
	c := NewLinkClient(path)
	defer c.Close()
	s, err := c.Status(ctx)
	if err != nil {
		return Process{}, false
	}
	return Process{Cluster: s.Cluster, Node: s.Node, PID: pid}, true
}

// Stop stops the proxy with SIGTERM, or with SIGKILL if it has not exited after endTimeout.
func (f Process) Stop() error {
	if f.PID == 0 {
		return errors.New("the DNS proxy runs in another container; stop it there")
	}
	return child.Stop(f.PID, endTimeout)
}
