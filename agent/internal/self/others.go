package self

import (
	"net/netip"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/view/index"
)

// What a node's description needs to know of the other nodes.
var (
	firstNodes    index.Memo[[]*fsm.Node]
	nodesByPrefix index.Memo[map[netip.Prefix][]string]
)

// findFirstNodes returns enough nodes to choose an address by the routes to them, and two in any case.
func findFirstNodes(view fsm.View) (first []*fsm.Node) {
	for n := range view.AllNodes() {
		_, err := netip.ParseAddrPort(n.PeerAddress)
		if !n.Left && (err == nil || len(first) < 2) {
			first = append(first, n)
		}
		if len(first) > maxRouteTargets+2 {
			break
		}
	}
	return first
}

// findNodesByPrefix returns the names of the nodes that have a pod CIDR, or an address in this cluster.
func findNodesByPrefix(view fsm.View) map[netip.Prefix][]string {
	owners := map[netip.Prefix][]string{}
	for n := range view.AllNodes() {
		if n.Left {
			continue
		}
		for _, r := range n.EndpointCIDRs {
			owners[r.Masked()] = append(owners[r.Masked()], n.Name)
		}
		for _, a := range n.Addresses {
			if single := netip.PrefixFrom(a, a.BitLen()); n.Cluster() == "" {
				owners[single] = append(owners[single], n.Name)
			}
		}
	}
	return owners
}
