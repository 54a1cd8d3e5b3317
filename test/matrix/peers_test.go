package matrix

import (
	"fmt"
	"net/netip"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
)

// This file says who the ends of a connection are for policy. It follows the manual, and asks no agent.

// Entities of peers that are not containers.
const (
	entityHost   = "host"
	entityRemote = "remote-node"
	entityWorld  = "world"
)

// peer is one end of a connection, as a node sees it.
type peer struct {
	container *container // nil: it belongs to the entity
	entity    string
	addr      netip.Addr
}

func (x *trial) containerPeer(c *container) peer { return peer{container: c, addr: c.addrs[x.family]} }

// nodePeer returns what node n is for the node at.
func (x *trial) nodePeer(n, at *node) peer {
	p := peer{entity: entityWorld, addr: x.nodeAddr(n)}
	if n == at {
		p.entity = entityHost
	} else if n.cluster == at.cluster {
		p.entity = entityRemote
	}
	return p
}

// clientPeer returns what the client is for a node on its way.
func (x *trial) clientPeer(at *node) peer {
	from := x.clientNode()
	// A container has the address of its node when it connects to another node (docs/networking/source-identity.md).
	toNode := x.has(hostPort, nodeAddress) || (x.has(otherCluster) && x.toNodePort())
	masqueraded := at != from && toNode
	// The tunnel tells the other node who it is.
	named := x.has(containerThere) && x.has(hostPort, nodeAddress) && !x.has(ipvlan)
	switch {
	case x.has(outside):
		return peer{entity: entityWorld, addr: x.outsideAddr}
	case x.fromHost() || (masqueraded && !named):
		return x.nodePeer(from, at)
	}
	return x.containerPeer(x.w.clients[from])
}

// serverPeer returns what the server is for a node on the way. translated is false if that node sees the
// address and the port that the client uses.
func (x *trial) serverPeer(at *node) (_ peer, translated bool) {
	nodeJudgesOther := x.has(nodeRule) && !x.has(hostHere)
	switch {
	case x.has(outsideAddress):
		return peer{entity: entityWorld, addr: x.outsideAddr}, true
	case x.has(nodeAddress):
		return x.nodePeer(x.w.here, at), true
	case x.has(hostPort) && (x.has(egress) || nodeJudgesOther):
		return x.nodePeer(x.w.here, at), false // the host's firewall translates later
	case x.toNodePort() && at == x.w.far:
		return peer{entity: entityWorld, addr: x.target(0).Addr()}, false
	}
	return x.containerPeer(x.w.server), true
}

// selector returns the field of a rule that selects p. side is "from" or "to".
func (p peer) selector(side string) string {
	if p.container == nil {
		return fmt.Sprintf("%sEntities: [%s]", side, p.entity)
	}
	return fmt.Sprintf("%sEndpoints: [{matchLabels: {app: %s, io.cilium.k8s.policy.cluster: %s}}]",
		side, p.container.name, p.container.node.cluster)
}

// others returns a peer of each kind that p is not.
func (x *trial) others(p peer) []peer {
	all := []peer{{entity: entityHost}, {entity: entityRemote}, {entity: entityWorld}, {container: x.w.server}}
	for _, n := range x.w.nodes() {
		all = append(all, peer{container: x.w.clients[n]})
	}
	return slices.DeleteFunc(all, func(o peer) bool { return o.container == p.container && o.entity == p.entity })
}

// is reports whether the flow record of a node names p.
func (p peer) is(named *varvev1.FlowParty, at *node) bool {
	switch {
	case p.container != nil && p.container.node.cluster != at.cluster:
		return named.Pod == p.container.node.cluster+"/default/"+p.container.name
	case p.container != nil:
		return named.Pod == "default/"+p.container.name && named.Identity == p.container.identity
	case named.Pod != "":
		return false
	case p.entity == entityHost:
		return named.Identity == abi.IdentityHost
	case p.entity == entityRemote:
		return named.Identity == abi.IdentityRemoteNode
	}
	world := []uint32{abi.IdentityWorld, abi.IdentityWorldIPv4, abi.IdentityWorldIPv6}
	return slices.Contains(world, named.Identity) && named.Address == p.addr.String()
}
