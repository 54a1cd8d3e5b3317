package projections

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Two kinds of peers tell apart addresses that have the same identity: networks ([policy.Peer.Inside]), and selectors
// or ranges of nodes. The keys of those that match an address are its marks. Like named ports, marks are hashed into the upper
// half of the address's peer number, so the BPF programs need no further look-up (ADR 85).

// marker finds the marks of addresses. It has the peers of all policies, whomever they select. It is immutable. The
// zero value marks nothing.
type marker struct {
	peers    map[string]markPeer // by key
	networks map[netip.Prefix]string
	lengths  []int    // of networks
	nodes    []string // keys of the selectors and ranges of nodes
	exact    exactPeers
}

// markPeer is a peer that makes marks, and the number of times that policies have it.
type markPeer struct {
	*policy.Peer
	uses int
}

func makesMarks(p *policy.Peer) bool { return p != nil && (p.Inside || marksNodes(p)) }

func marksNodes(p *policy.Peer) bool { return p.Nodes != nil || p.NodeRanges != nil }

// markerOf returns the marker of some policies.
func markerOf(policies []*fsm.Policy, exact exactPeers) marker {
	return marker{exact: exact}.with(nil, policies)
}

// with returns the marker after some policies are removed and others added. Policies may be nil.
func (m marker) with(removed, added []*fsm.Policy) marker {
	var peers map[string]markPeer // nil until something changes
	count := func(policies []*fsm.Policy, by int) {
		for _, p := range policies {
			eachPeerOf(p, func(peer *policy.Peer) {
				if !makesMarks(peer) {
					return
				}
				if isEveryIPv4(peer) {
					peer = everyIPv6
				}
				if peers == nil {
					peers = map[string]markPeer{}
					maps.Copy(peers, m.peers)
				}
				key := peer.Key()
				peers[key] = (markPeer{peer, peers[key].uses + by})
				if peers[key].uses == 0 {
					delete(peers, key)
				}
			})
		}
	}
	count(added, 1)
	count(removed, -1)
	if peers == nil {
		return m
	}
	next := marker{peers: peers, networks: map[netip.Prefix]string{}, exact: m.exact}
	for _, key := range slices.Sorted(maps.Keys(peers)) {
		p := peers[key]
		if marksNodes(p.Peer) {
			next.nodes = append(next.nodes, key)
			continue
		}
		next.networks[p.CIDR] = key
		if !slices.Contains(next.lengths, p.CIDR.Bits()) {
			next.lengths = append(next.lengths, p.CIDR.Bits())
		}
	}
	return next
}

func eachPeerOf(p *fsm.Policy, fn func(*policy.Peer)) {
	if p == nil {
		return
	}
	for i := range p.Specs {
		for j := range p.Specs[i].Rules {
			r := &p.Specs[i].Rules[j]
			for k := range r.Peers {
				fn(&r.Peers[k])
			}
		}
	}
}

// marksAlike reports whether both markers give every address the same marks.
func (m marker) marksAlike(other marker) bool {
	return maps.Equal(m.networks, other.networks) && slices.Equal(m.nodes, other.nodes)
}

// otherRanges returns the ranges of nodes that only one of two markers has. It returns false if they differ in more.
func (m marker) otherRanges(other marker) (ranges []*policy.NodeRanges, only bool) {
	for _, pair := range [2][2]marker{{m, other}, {other, m}} {
		for _, key := range pair[0].nodes {
			if _, shared := pair[1].peers[key]; !shared {
				ranges = append(ranges, pair[0].peers[key].NodeRanges)
			}
		}
	}
	return ranges, !slices.Contains(ranges, nil) && maps.Equal(m.networks, other.networks)
}

// of returns the keys of the networks that contain all of a prefix, sorted.
func (m marker) of(p netip.Prefix) (marks []string) {
	for _, bits := range m.lengths {
		if bits > p.Bits() {
			continue
		}
		if key, ok := m.networks[netip.PrefixFrom(p.Addr(), bits).Masked()]; ok {
			marks = append(marks, key)
		}
	}
	slices.Sort(marks)
	return marks
}

// ofNode returns the marks of an address of a node with a reserved identity, sorted.
func (m marker) ofNode(n *fsm.Node, identity uint32, address netip.Prefix) []string {
	marks := m.of(address)
	if len(m.nodes) == 0 {
		return marks
	}
	var labels policy.Labels // nil until a selector needs them
	for _, key := range m.nodes {
		p := m.peers[key]
		if p.Nodes != nil && labels == nil {
			labels = policy.NodeLabels(identity, n.PeerLabels())
		}
		byLabels := p.Nodes != nil && p.Nodes.Matches(labels)
		if byLabels || (p.NodeRanges != nil && inNodeRanges(p.NodeRanges, n, address)) {
			marks = append(marks, key)
		}
	}
	slices.Sort(marks)
	return marks
}

// inNodeRanges reports whether some ranges match an address of a node. The node's packets to endpoints elsewhere have
// the gateway of its own endpoints as their source. So as a source, the gateway stands for the node's main address.
func inNodeRanges(ranges *policy.NodeRanges, n *fsm.Node, address netip.Prefix) bool {
	isGateway := func(a netip.Addr) bool {
		return slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) })
	}
	if !ranges.Sources || !isGateway(address.Addr()) {
		return ranges.Contains(address)
	}
	for _, a := range slices.Concat(n.TunnelAddresses, n.Addresses) {
		if a.Is4() == address.Addr().Is4() && !isGateway(a) {
			return ranges.Contains(alone(a))
		}
	}
	return ranges.Contains(address)
}
