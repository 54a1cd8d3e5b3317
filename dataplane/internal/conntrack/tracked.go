package conntrack

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The code in tracked*.go deletes connections from the kernel's connection tracking.

// DeleteFromNetfilter deletes the connections that have one of addrs, before or after a translation, in the calling thread's
// network namespace. A kernel without connection tracking has none.
func DeleteFromNetfilter(addrs map[netip.Addr]bool) error {
	return deleteMatches(maps.Keys(addrs), filter(addrs))
}

// DeleteDatagrams does the same for the UDP flows from some source ports to some destinations.
func DeleteDatagrams(flows map[NetfilterDatagrams]bool) error {
	var addrs []netip.Addr
	for f := range flows {
		addrs = append(addrs, f.To.Addr())
	}
	return deleteMatches(slices.Values(addrs), datagramFilter(flows))
}

// NetfilterDatagrams is a UDP flow before its translation.
type NetfilterDatagrams struct {
	FromPort uint16
	To       netip.AddrPort
}

type datagramFilter map[NetfilterDatagrams]bool

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (f datagramFilter) MatchConntrackFlow(c *netlink.ConntrackFlow) bool {
	return c.Forward.Protocol == unix.IPPROTO_UDP && f[NetfilterDatagrams{c.Forward.SrcPort, addrPort(c.Forward.DstIP, c.Forward.DstPort)}]
}

func deleteMatches(addrs iter.Seq[netip.Addr], match netlink.CustomConntrackFilter) error {
	families := map[netlink.InetFamily]bool{}
	for a := range addrs {
		if a.Is4() {
			families[unix.AF_INET] = true
		} else {
			families[unix.AF_INET6] = true
		}
	}
	for family := range families {
		_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, match)
		// Without the modules, there is no such protocol of netlink, or no such subsystem in it.
		if err != nil && !errors.Is(err, unix.EPROTONOSUPPORT) && !errors.Is(err, unix.EINVAL) {
			return fmt.Errorf("connection tracking: %w", err)
		}
	}
	return nil
}

type filter map[netip.Addr]bool

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (f filter) MatchConntrackFlow(c *netlink.ConntrackFlow) bool {
	for _, ip := range []net.IP{c.Forward.SrcIP, c.Forward.DstIP, c.Reverse.SrcIP, c.Reverse.DstIP} {
		if a, _ := netip.AddrFromSlice(ip); f[a.Unmap()] {
			return true
		}
	}
	return false
}
