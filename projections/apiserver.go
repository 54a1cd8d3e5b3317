package projections

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// withAPIServer returns a node as policies see it: it has an API server also if it is at one of the addresses of
// [fsm.View.APIServerAddresses]. A node that never votes has none, because it chooses its own addresses.
func withAPIServer(n *fsm.Node, servers []netip.Addr) *fsm.Node {
	if n.KubeAPIServer || n.Worker || !slices.ContainsFunc(n.Addresses, func(a netip.Addr) bool { return slices.Contains(servers, a) }) {
		return n
	}
	serving := *n
	serving.KubeAPIServer = true
	return &serving
}

// nodesOf returns the nodes of all clusters, each as [withAPIServer] returns it.
func nodesOf(v fsm.View) (nodes []*fsm.Node) {
	servers := v.APIServerAddresses()
	for n := range v.AllNodes() {
		nodes = append(nodes, withAPIServer(n, servers))
	}
	return nodes
}
