package ipam

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
)

// Families says which kinds of addresses endpoints get.
type Families struct{ IPv4, IPv6 bool }

// With returns f with the families of some addresses.
func (f Families) With(addrs ...netip.Addr) Families {
	f.IPv4 = f.IPv4 || slices.ContainsFunc(addrs, netip.Addr.Is4)
	f.IPv6 = f.IPv6 || slices.ContainsFunc(addrs, netip.Addr.Is6)
	return f
}

// Gateways returns the gateways that the cluster's nodes have announced. They show which IP families are in use. Ranges
// do not: a node that joins gets one of each family, before it chooses. Nodes that have left count only
// if no other one has announced a gateway.
func Gateways(view fsm.View) []netip.Addr {
	var present, left []netip.Addr
	for n := range view.Nodes() {
		for _, r := range n.EndpointCIDRs {
			switch gateway := workload.Gateway(r); {
			case !slices.Contains(n.Addresses, gateway):
			case n.Left:
				left = append(left, gateway)
			default:
				present = append(present, gateway)
			}
		}
	}
	if len(present) == 0 {
		return left
	}
	return present
}
