package workload

import (
	"net/netip"

	"github.com/varve-net/varve/fsm"
)

// Ranges returns the ranges from which endpoints of a node get their addresses: the first
// one of each family, then those that were added to the node. If the first range of a
// family is the zero Prefix, the family is disabled.
func Ranges(view fsm.View, node string, first ...netip.Prefix) (all []netip.Prefix) {
	for _, r := range first {
		if !r.IsValid() {
			continue
		}
		all = append(all, r)
		if n, ok := view.Node(node); ok && !n.Left {
			for _, added := range n.EndpointCIDRs[len(n.EndpointCIDRs)-n.AddedRanges:] {
				if added.Addr().Is4() == r.Addr().Is4() && !added.Overlaps(r) {
					all = append(all, added)
				}
			}
		}
	}
	return all
}

// Gateway returns the address of the host for the endpoints of a range: the first address.
// For the zero Prefix it returns the zero Addr.
func Gateway(r netip.Prefix) netip.Addr {
	if !r.IsValid() {
		return netip.Addr{}
	}
	return r.Addr().Next()
}
