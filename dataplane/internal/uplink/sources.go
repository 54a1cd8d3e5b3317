package uplink

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// SetSources sets the source address of the packets that the programs masquerade at each device. main are the addresses
// for a device that has none. The programs must be loaded.
func (s *Set) SetSources(at []Device, main, gateways []netip.Addr) error {
	want := map[uint32]abi.UplinkSource{}
	for _, u := range at {
		var source abi.UplinkSource
		source.IPv4, source.IPv6 = SourceOf(slices.Concat(s.internetSources(u.Index, gateways), u.Addrs, main))
		want[uint32(u.Index)] = source
	}
	_, sources := s.programs.Masquerade()
	_, err := bpfmap.Sync("uplink_sources", sources, want)
	return err
}

// SourceOf returns the first address of each family; zero: there is none.
func SourceOf(addrs []netip.Addr) (ipv4, ipv6 abi.Addr) {
	for _, a := range addrs {
		switch {
		case a.Is4() && ipv4.IsZero():
			ipv4 = abi.AddrFrom(a)
		case a.Is6() && ipv6.IsZero():
			ipv6 = abi.AddrFrom(a)
		}
	}
	return ipv4, ipv6
}

// internetSources returns the source addresses of the host's own connections to the internet through an interface, at
// most one for each family. The kernel may choose a gateway of containers if the interface has no address; that is left out.
func (s *Set) internetSources(ifindex int, gateways []netip.Addr) (sources []netip.Addr) {
	for _, family := range netspace.Internet {
		if source := sourceTowards(s.node.Namespace, family, ifindex); source.IsGlobalUnicast() && !slices.Contains(gateways, source) {
			sources = append(sources, source)
		}
	}
	return sources
}

// sourceTowards returns the source address for the first destination that an interface reaches through a router. If
// there is none, a route without a router counts, as on a point-to-point link. Zero: there is no route.
func sourceTowards(n *netspace.Namespace, destinations []net.IP, ifindex int) (direct netip.Addr) {
	for _, to := range destinations {
		routes, err := n.Handle.RouteGet(to)
		preferred := err == nil && len(routes) > 0 && routes[0].LinkIndex == ifindex
		if !preferred {
			// IPv4 answers this question also without a route: it then assumes that the destination is on the link.
			routes, err = n.Handle.RouteGetWithOptions(to, &netlink.RouteGetOptions{OifIndex: ifindex})
		}
		switch {
		case err != nil || len(routes) == 0 || routes[0].LinkIndex != ifindex:
		case routes[0].Gw != nil || routes[0].Via != nil:
			return netspace.AddrOf(routes[0].Src)
		case preferred:
			direct = netspace.AddrOf(routes[0].Src)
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
