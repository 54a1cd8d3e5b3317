package dataplane

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// internet has addresses of each family that no host has. They are only looked up in the routes. There are several,
// because a site may use or block one of these ranges.
var internet = [][]net.IP{
	{net.IPv4(203, 0, 113, 1), net.IPv4(198, 51, 100, 1), net.IPv4(192, 88, 99, 1)},
	{net.ParseIP("2000::1"), net.ParseIP("2001:db8:ffff:ffff::1")},
}

// internetSources returns the source addresses of the host's own connections to the internet through an interface, at
// most one for each family. The kernel may choose a gateway of containers if the interface has no address; that is left out.
func (d *Dataplane) internetSources(ifindex int, gateways []netip.Addr) (sources []netip.Addr) {
	for _, family := range internet {
		if source := d.node.sourceTowards(family, ifindex); source.IsGlobalUnicast() && !slices.Contains(gateways, source) {
			sources = append(sources, source)
		}
	}
	return sources
}

// sourceTowards returns the source address for the first destination that an interface reaches through a router. If
// there is none, a route without a router counts, as on a point-to-point link. Zero: there is no route.
func (n *namespace) sourceTowards(destinations []net.IP, ifindex int) (direct netip.Addr) {
	for _, to := range destinations {
		routes, err := n.handle.RouteGet(to)
		preferred := err == nil && len(routes) > 0 && routes[0].LinkIndex == ifindex
		if !preferred {
			// IPv4 answers this question also without a route: it then assumes that the destination is on the link.
			routes, err = n.handle.RouteGetWithOptions(to, &netlink.RouteGetOptions{OifIndex: ifindex})
		}
		switch {
		case err != nil || len(routes) == 0 || routes[0].LinkIndex != ifindex:
		case routes[0].Gw != nil || routes[0].Via != nil:
			return addrOf(routes[0].Src)
		case preferred:
			direct = addrOf(routes[0].Src)
		}
	}
	return direct
}

// sourceRank is higher for the addresses that the kernel avoids as a source.
func sourceRank(a netlink.Addr) int {
	switch {
	case a.Flags&unix.IFA_F_TENTATIVE != 0: // also if another machine has it
		return 2
	case a.Flags&unix.IFA_F_DEPRECATED != 0:
		return 1
	}
	return 0
}
