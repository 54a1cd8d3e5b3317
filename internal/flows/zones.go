package flows

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
)

// Zones has the zones of the nodes at a flow's ends, when it was seen. An end outside the cluster has none.
type Zones struct{ Src, Dst string }

// zoneOf returns the zone of one end of a flow that a node has seen. e is its endpoint, or nil.
func zoneOf(view fsm.View, seenBy string, e *fsm.Endpoint, identity uint32, addr netip.Addr) string {
	var node *fsm.Node
	switch {
	case e != nil:
		node, _ = view.Node(e.Node)
	case identity == abi.IdentityHost:
		node, _ = view.Node(seenBy)
	case identity == abi.IdentityRemoteNode, identity == abi.IdentityKubeAPIServer:
		node, _ = view.NodeWithAddress(addr)
	}
	if node == nil {
		return ""
	}
	return node.Zone
}
