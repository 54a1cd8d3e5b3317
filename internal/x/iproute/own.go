package iproute

import (
	"math"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Protocol is that of varve's routes which do not lead through its own interfaces. systemd-networkd deletes all other
// routes that it has not made (ManageForeignRoutes in networkd.conf(5)). So their form must show that they are varve's.
const Protocol = unix.RTPROT_KERNEL

// UnreachableMetric is that of the route for the unused addresses of a node's pod CIDR.
const UnreachableMetric = math.MaxInt32

// IsUnreachable reports whether a route is varve's for the unused addresses of a pod CIDR.
func IsUnreachable(r netlink.Route) bool {
	return r.Type == unix.RTN_UNREACHABLE && r.Priority == UnreachableMetric
}

// namedProtocol marks a direct route that the agent has not yet replaced by one with [Protocol].
const namedProtocol = 'v'

// IsNative reports whether a route is varve's to the pods of a node in the same segment. Linux gives its protocol to no
// route with a gateway, and Cilium's routes lack the flag onlink.
func IsNative(r netlink.Route) bool {
	hasForm := r.Protocol == Protocol && r.Gw != nil && r.Flags&unix.RTNH_F_ONLINK != 0
	return hasForm || r.Protocol == namedProtocol
}
