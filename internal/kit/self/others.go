package self

import (
	"net/netip"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
)

// What a node's description needs to know of the other nodes.
var (
	firstNodes    index.Memo[[]*fsm.Node]
	nodesByPrefix prefixOwners
)

// mostWithoutAddress ends the search for nodes with an IP address, in a cluster whose nodes have host names.
const mostWithoutAddress = 32

// findFirstNodes returns enough nodes to choose an address by the routes to them, and two in any case.
func findFirstNodes(view fsm.View) (first []*fsm.Node) {
	skipped := 0
	for n := range view.AllNodes() {
		_, err := netip.ParseAddrPort(n.PeerAddress)
		switch {
		case n.Left:
		case err == nil || len(first) < 2:
			first = append(first, n)
		default:
			skipped++
		}
		if len(first) > maxRouteTargets+2 || skipped == mostWithoutAddress {
			break
		}
	}
	return first
}

// prefixOwners has the names of the nodes that have a pod CIDR, or an address in this cluster. It is safe for concurrent use.
type prefixOwners struct {
	mu    sync.Mutex
	nodes index.NodeFeed
	names map[netip.Prefix][]string
}

// has reports whether an address belongs to a node for whose name match returns true.
func (o *prefixOwners) has(view fsm.View, a netip.Addr, match func(owner string) bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.nodes.Follow(view, o.replace)
	for bits := range a.BitLen() + 1 {
		if slices.ContainsFunc(o.names[netip.PrefixFrom(a, bits).Masked()], match) {
			return true
		}
	}
	return false
}

func (o *prefixOwners) replace(was, is *fsm.Node) {
	if o.names == nil {
		o.names = map[netip.Prefix][]string{}
	}
	for _, p := range prefixesOf(was) {
		o.names[p] = slices.DeleteFunc(o.names[p], func(name string) bool { return name == was.Name })
		if len(o.names[p]) == 0 {
			delete(o.names, p)
		}
	}
	for _, p := range prefixesOf(is) {
		o.names[p] = append(o.names[p], is.Name)
	}
}

func prefixesOf(n *fsm.Node) (all []netip.Prefix) {
	if n == nil {
		return nil
	}
	for _, r := range n.EndpointCIDRs {
		all = append(all, r.Masked())
	}
	if n.Cluster() == "" {
		for _, a := range n.Addresses {
			all = append(all, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	return all
}
