package agent

import (
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// internetTargets are addresses for documentation (RFC 5737, RFC 3849). Since nobody uses them, the route to them is
// the route to the internet.
var internetTargets = []net.IP{net.ParseIP("192.0.2.0"), net.ParseIP("2001:db8::")}

// advertised returns the address or host name under which other machines reach this one: from
// --cluster-address or --node-ip, or else the source address of connections to the known voters, or to the
// internet, or else the first address of its interfaces. Empty: the machine has no address.
func (n *node) advertised() string {
	if host, _, err := net.SplitHostPort(n.ClusterAddress); err == nil && host != "" {
		return host
	}
	if len(n.NodeAddresses) > 0 {
		return n.NodeAddresses[0].String()
	}
	var others []net.IP
	if n.peers != nil {
		for _, address := range n.peers.Addresses() {
			if a, err := netip.ParseAddrPort(address); err == nil {
				others = append(others, a.Addr().AsSlice())
			}
		}
	}
	for _, to := range append(others, internetTargets...) {
		routes, err := netlink.RouteGet(to)
		if err == nil && len(routes) > 0 && routes[0].Src.IsGlobalUnicast() {
			return routes[0].Src.String()
		}
	}
	links, err := net.Interfaces()
	if err != nil {
		return ""
	}
	for _, l := range links {
		if l.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, _ := l.Addrs() // an interface that was just removed has none
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
				return p.Addr().String()
			}
		}
	}
	return ""
}
