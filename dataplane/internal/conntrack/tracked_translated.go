package conntrack

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// EachDNAT calls fn for each connection whose destination the kernel translates, in the calling thread's network
// namespace. to is the destination that the client uses.
func EachDNAT(fn func(protocol uint8, from, to netip.AddrPort)) error {
	for _, family := range []netlink.InetFamily{unix.AF_INET, unix.AF_INET6} {
		all, err := netlink.ConntrackTableList(netlink.ConntrackTable, family)
		if err != nil && !errors.Is(err, unix.EPROTONOSUPPORT) && !errors.Is(err, unix.EINVAL) { // as in Delete
			return fmt.Errorf("connection tracking: %w", err)
		}
		for _, c := range all {
			if to := addrPort(c.Forward.DstIP, c.Forward.DstPort); to != addrPort(c.Reverse.SrcIP, c.Reverse.SrcPort) {
				fn(c.Forward.Protocol, addrPort(c.Forward.SrcIP, c.Forward.SrcPort), to)
			}
		}
	}
	return nil
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	a, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(a.Unmap(), port)
}
