package self

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// OtherRanges returns the ranges that a node has stated in the log, except its present ones.
func OtherRanges(view fsm.View, node string, present []netip.Prefix) []netip.Prefix {
	n, ok := view.Node(node)
	if !ok || n.Left {
		return nil
	}
	stated := slices.Clone(n.EndpointCIDRs[:len(n.EndpointCIDRs)-n.AddedRanges])
	return slices.DeleteFunc(stated, func(r netip.Prefix) bool { return slices.Contains(present, r) })
}

// RangesInUse returns those parts of [OtherRanges] that lie outside the present ranges, and in which endpoints of the node
// still have addresses. The node keeps them, so that others reach these endpoints and nobody else gets their addresses.
func RangesInUse(view fsm.View, node string, present []netip.Prefix) (used []netip.Prefix) {
	for _, r := range OtherRanges(view, node, present) {
		var parts []netip.Prefix
		for e := range view.Endpoints() {
			for _, a := range []netip.Addr{e.IPv4, e.IPv6} {
				if e.Node != node || e.Private() || !r.Contains(a) {
					continue
				}
				for bits := r.Bits(); bits <= a.BitLen(); bits++ {
					if part := netip.PrefixFrom(a, bits).Masked(); !slices.ContainsFunc(present, part.Overlaps) {
						parts = append(parts, part)
						break
					}
				}
			}
		}
		slices.SortFunc(parts, netip.Prefix.Compare)
		used = append(used, slices.Compact(parts)...)
	}
	return used
}
