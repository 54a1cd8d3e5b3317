package hostnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/netdump"
)

// Gateways returns the next hops of the host's default routes in all tables, sorted. It leaves out link-local ones.
func Gateways() ([]netip.Addr, error) {
	var routes []netlink.Route
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		some, err := netdump.Whole(context.Background(), func() ([]netlink.Route, error) {
			// Without a destination, the filter matches the default routes of one family.
			return netlink.RouteListFiltered(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_DST)
		})
		if err != nil {
			return nil, fmt.Errorf("the host's default routes: %w", err)
		}
		routes = append(routes, some...)
	}
	var found []netip.Addr
	add := func(ip net.IP, via netlink.Destination) { //nolint:forbidigo // netlink has this type
		if v, ok := via.(*netlink.Via); ok { // a next hop of the other family
			ip = v.Addr
		}
		if a, _ := netip.AddrFromSlice(ip); a.Unmap().IsGlobalUnicast() {
			found = append(found, a.Unmap())
		}
	}
	for i := range routes {
		add(routes[i].Gw, routes[i].Via)
		for _, hop := range routes[i].MultiPath {
			add(hop.Gw, hop.Via)
		}
	}
	slices.SortFunc(found, netip.Addr.Compare)
	return slices.Compact(found), nil
}
