package dnsclient

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dns/linkrpc"
	"github.com/varve-net/varve/dns/process"
	"github.com/varve-net/varve/internal/durable"
)

// CheckFollowsMaps returns an error if a proxy runs that may keep the old maps after a change of their
// size. Such a proxy would not find containers that come later, and would allow all their requests.
func CheckFollowsMaps(ctx context.Context, socket string) error {
	proxy := linkrpc.NewClient(socket)
	defer proxy.Close()
	ctx, cancel := context.WithTimeout(ctx, unhealthyAfter)
	defer cancel()
	switch s, err := proxy.Status(ctx); {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ECONNREFUSED):
		return nil // no proxy runs; the next one opens the new maps
	case err != nil:
		return fmt.Errorf("the DNS proxy does not say whether it can use new maps; restart it: %w", err)
	case !s.FollowsMaps:
		return fmt.Errorf("the DNS proxy (process %d) is too old to use new maps, and would not enforce rules for HTTP; upgrade or stop it",
			s.PID)
	}
	return nil
}

// TakeOver is Dataplane.TakeOver, but it changes the size of maps only if the proxy can follow.
func TakeOver(ctx context.Context, kernel *dataplane.Dataplane, stateDir, socket string) error {
	if kernel.Resizes() {
		done, err := process.LockStartup(ctx, Dir(stateDir)) // so that no proxy starts between the check and the change
		if err == nil {
			defer done()
		} else if !durable.IsFull(err) { // with a full disk, no proxy can start either
			return err
		}
		if err := CheckFollowsMaps(ctx, socket); err != nil {
			return fmt.Errorf("a map must get another size, but %w", err)
		}
	}
	return kernel.TakeOver()
}
