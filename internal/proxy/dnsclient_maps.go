//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/x/child"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/version"
)

// errKeepsOldMaps is returned for a proxy that is too old to follow a change of sizes.
var errKeepsOldMaps = errors.New("is too old to use new maps, and would not enforce rules for HTTP; upgrade or stop it")

// CheckFollowsMaps returns an error if a proxy runs that may keep the old maps after a change of their
// size. Such a proxy would not find containers that come later, and would allow all their requests.
func CheckFollowsMaps(ctx context.Context, socket string) error {
	proxy := NewLinkClient(socket)
	defer proxy.Close()
	ctx, cancel := context.WithTimeout(ctx, unhealthyAfter)
	defer cancel()
	switch s, err := proxy.Status(ctx); {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ECONNREFUSED):
		return nil // no proxy runs; the next one opens the new maps
	case err != nil:
		return fmt.Errorf("the DNS proxy does not say whether it can use new maps; restart it: %w", err)
	case !s.FollowsMaps, version.IsBeforeLastRelease(s.Version):
		return fmt.Errorf("the DNS proxy (process %d) %w", s.PID, errKeepsOldMaps)
	}
	return nil
}

// TakeOver is Dataplane.TakeOver, but it changes the size of maps only if the proxy can follow. It stops a child proxy
// that is too old for that. Of cfg, it needs only StateDir, Socket, Child and Logger.
func TakeOver(ctx context.Context, kernel *dataplane.Dataplane, cfg ClientConfig) error {
	if kernel.Resizes() {
		done, err := LockStartup(ctx, ClientDir(cfg.StateDir)) // so that no proxy starts between the check and the change
		if err == nil {
			defer done()
		} else if !durable.IsFull(err) { // with a full disk, no proxy can start either
			return err
		}
		err = CheckFollowsMaps(ctx, cfg.Socket)
		if cfg.Child && errors.Is(err, errKeepsOldMaps) {
			cfg.Logger.Warn("the DNS proxy is too old to use maps of another size, so it is stopped: "+
				"its connections are reset, and containers with DNS or HTTP rules wait for the next proxy", "last_release", version.LastRelease())
			pid, _ := child.ListenerOf(cfg.Socket) // Stop reports a missing id
			err = Process{PID: pid}.Stop()
		}
		if err != nil {
			return fmt.Errorf("a map must get another size, but %w", err)
		}
	}
	return kernel.TakeOver()
}
