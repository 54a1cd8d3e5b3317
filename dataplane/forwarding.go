package dataplane

import (
	"net"
)

// uplinkForwarding returns the setting that lets answers from outside reach containers, if another program has switched
// it off. IPv4 decides that at each interface where a packet arrives, and ip_forward only sets them all at once.
func uplinkForwarding(node *namespace) []sysctl {
	outside := net.IPv4(203, 0, 113, 1) // any address that takes the default route; nothing is sent
	routes, err := node.handle.RouteGet(outside)
	if err != nil || len(routes) == 0 {
		return nil // there is no way outside
	}
	l, err := node.handle.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return nil // it has just disappeared
	}
	own := sysctl{"ipv4/conf/" + l.Attrs().Name + "/forwarding", "1"}
	if off, err := node.sysctlDrift([]sysctl{{"ipv4/ip_forward", "1"}, own}); err != nil || len(off) != 1 || off[0].Object == "net.ipv4.ip_forward" {
		return nil
	}
	return []sysctl{own}
}
