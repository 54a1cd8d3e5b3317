package hostnet

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// IsLocal reports whether the host delivers the packets for an address to itself. That is so if an interface has the
// address, or a route of type local covers it.
func IsLocal(addr netip.Addr) (bool, error) {
	routes, err := netlink.RouteGet(addr.AsSlice())
	// No route, or one of the types unreachable, prohibit and blackhole.
	for _, leadsNowhere := range []error{unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES, unix.EINVAL} {
		if errors.Is(err, leadsNowhere) {
			return false, nil
		}
	}
	if err != nil {
		return false, fmt.Errorf("route of the host: %w", err)
	}
	return len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL, nil
}
