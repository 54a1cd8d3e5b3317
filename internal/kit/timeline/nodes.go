package timeline

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// nodeLinks returns the links between a workload of a side and the nodes of the other end. A pod's own node is one peer, and so
// are all other nodes at the ports at which they agree. So a row stays the same if the pods move.
func (t *Timeline) nodeLinks(s *side, w *workloadState, other End) map[Link]verdict.Openings {
	var own []source
	var names []string
	var remote []verdict.Openings
	for n := range t.view.Nodes() {
		if n.Left || n.Name == recorded.Node || !other.hasNode(n.Name) {
			continue
		}
		parties := partiesOf(n, other)
		for _, g := range w.groups {
			if !t.query.WithoutOwnNode && other.Kind != OfAllNodes {
				own = t.addOwnNode(own, s, g, n, parties)
			}
		}
		if sources, isRemote := t.remoteNode(s, w, n, parties); isRemote {
			names, remote = append(names, n.Name), append(remote, unionOf(sources))
		}
	}
	all := map[Link]verdict.Openings{}
	add := func(p Peer, o verdict.Opening) {
		key := linkWith(s, w, p, Via{})
		all[key] = append(all[key], o)
	}
	for _, o := range unionOf(own) {
		add(Peer{Kind: OwnNode, Name: string(OwnNode)}, o)
	}
	mayLackSome := other.leavesOut(OfNode) || other.leavesOut(OfCIDR)
	hasAll := other.Kind == OfAllNodes || (other.Kind == Anybody && !mayLackSome)
	for ports, in := range verdict.Overlay(remote...) {
		if hasAll && agree(remote, in) {
			add(Peer{Kind: OtherNodes, Name: string(OtherNodes)}, partOf(remote[0][in[0]], ports))
			continue
		}
		for i, index := range in {
			if index >= 0 {
				add(Peer{Kind: Node, Name: "node:" + names[i]}, partOf(remote[i][index], ports))
			}
		}
	}
	return all
}

// partiesOf returns a node with each of its addresses that an end has.
func partiesOf(n *fsm.Node, end End) (all []verdict.Party) {
	for _, addr := range n.Addresses {
		if end.hasAddress(addr) {
			all = append(all, verdict.Party{Node: n, Addr: addr})
		}
	}
	return all
}

// addOwnNode adds the answers for a node and a group's pods there, if it has any.
func (t *Timeline) addOwnNode(sources []source, s *side, g *group, n *fsm.Node, parties []verdict.Party) []source {
	e := g.podOn(t.view, n.Name)
	if e == nil {
		return sources
	}
	for _, p := range parties {
		sources = t.addOther(sources, s, g, e, p)
	}
	return sources
}

// remoteNode returns the answers for a node and a workload's pods on other nodes. It returns false if there is no such pair.
func (t *Timeline) remoteNode(s *side, w *workloadState, n *fsm.Node, parties []verdict.Party) (sources []source, exists bool) {
	// Only a host firewall may take a pod for the pod's node.
	_, _, hasFirewall := projections.HostOf(t.view, n)
	for _, g := range w.groups {
		for site := range g.sites {
			if site == n.Name || len(parties) == 0 {
				continue
			}
			exists = true
			e := g.podOn(t.view, site)
			for _, p := range parties {
				sources = t.addOther(sources, s, g, e, p)
			}
			if !hasFirewall {
				break
			}
		}
	}
	return sources, exists
}

// agree reports whether all lists have a piece of an overlay, with the same limits.
func agree(lists []verdict.Openings, in []int) bool {
	if slices.Contains(in, -1) {
		return false
	}
	for i, index := range in {
		if lists[i][index].Limits != lists[0][in[0]].Limits {
			return false
		}
	}
	return true
}

func partOf(o verdict.Opening, ports verdict.PortRange) verdict.Opening {
	o.PortRange = ports
	return o
}
