package policydiff

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// isInside reports whether a party exists, and is not in the world.
func (f *Form) isInside() bool { return f != nil && !f.addr.IsValid() }

// workload returns what tables see of a peer that is inside. id is a number for the identity of a pod.
func (c *comparison) workload(f *Form, id uint32) projections.Workload {
	w := projections.Workload{Identity: &fsm.Identity{ID: f.base(), Labels: f.Labels}, Ports: f.Ports, Node: f.Node, Within: c.podRange}
	if f.isPod() {
		w.Identity.ID += id
	}
	if f.reserved == abi.IdentityHost {
		w.Node = new(fsm.Node)
	}
	switch {
	case f.Addr.IsValid():
		w.Within = netip.PrefixFrom(f.Addr, f.Addr.BitLen())
	case w.Node != nil:
		w.Within = c.nodeRange
	case f.Remote, f.reserved == abi.IdentityOtherCluster:
		w.Within = allIPv4
	}
	return w
}

// looksAtNodes reports whether a peer may match some nodes and not others.
func looksAtNodes(p *policy.Peer) bool { return p.Inside || p.Nodes != nil || p.NodeRanges != nil }

// insideOf returns the pods and nodes that such a peer matches.
func (c *comparison) insideOf(side int, peer *policy.Peer) Set {
	s := newSet(len(c.parties))
	for i, p := range c.parties {
		if !p.Forms[side].isInside() {
			continue
		}
		w := c.workload(p.Forms[side], 0)
		byNetwork := peer.Inside && within(w.Within, peer.CIDR)
		byNodeRange := peer.NodeRanges != nil && w.Node != nil && peer.NodeRanges.Contains(w.Within)
		byNodeLabels := peer.Nodes != nil && w.Node != nil && peer.Nodes.Matches(policy.NodeLabels(w.Identity.ID, w.Node.PeerLabels()))
		if byNetwork || byNodeRange || byNodeLabels {
			s.add(i)
		}
	}
	return s
}
