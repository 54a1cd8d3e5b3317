package timeline

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict"
)

// source is what one pair of parties adds to a link.
type source struct {
	open *verdict.Openings
	// server is set if only its ports count.
	server *group
}

// addSource adds an answer, which may be nil, unless the list has it. server is nil unless the destination is a pod.
func addSource(all []source, open *verdict.Openings, server *group) []source {
	s := source{open: open}
	if server != nil && server.ports != nil {
		s.server = server
	}
	if open == nil || len(*open) == 0 || slices.Contains(all, s) {
		return all
	}
	return append(all, s)
}

func unionOf(all []source) verdict.Openings {
	lists := make([]verdict.Openings, len(all))
	for i, s := range all {
		lists[i] = *s.open
		if s.server != nil {
			lists[i] = lists[i].Then(s.server.ports)
		}
	}
	return verdict.Union(lists...)
}

// updatePods updates the links between two workloads of which one is dirty.
func (t *Timeline) updatePods() {
	for _, server := range t.servers.dirty {
		if server.dirt&dirtyPods == 0 {
			continue
		}
		for _, client := range t.clients.all {
			t.updatePair(client, server)
		}
	}
	for _, client := range t.clients.dirty {
		if client.dirt&dirtyPods == 0 {
			continue
		}
		for _, server := range t.servers.all {
			if server.dirt&dirtyPods == 0 {
				t.updatePair(client, server)
			}
		}
	}
}

func (t *Timeline) updatePair(client, server *workloadState) {
	bothRemote := client.remote && server.remote
	if client.absent || server.absent || bothRemote {
		return
	}
	var sources []source
	for _, from := range client.groups {
		for _, to := range server.groups {
			sources = t.addPair(sources, from, to)
		}
	}
	l := server.clients[client]
	if l == nil && sources == nil {
		return
	}
	if l == nil {
		l = t.newLink(Link{From: client.peer(), To: server.peer()}, client, server)
		if server.clients == nil {
			server.clients = map[*workloadState]*link{}
		}
		server.clients[client] = l
	}
	if !slices.Equal(sources, l.sources) {
		l.sources = sources
		t.set(l, unionOf(sources), max(client.cause, server.cause))
	}
}

// addPair adds the answers for the pods of two groups.
func (t *Timeline) addPair(sources []source, from, to *group) []source {
	for client := range from.samples(t.view, to.private) {
		for server := range to.samples(t.view, from.private) {
			for _, ipv6 := range [...]bool{false, true} {
				sources = addSource(sources, t.open(t.clients.party(client, ipv6), t.servers.party(server, ipv6)), to)
			}
		}
	}
	return sources
}

func (w *workloadState) peer() Peer { return Peer{Kind: Workload, Name: w.name} }

// addOther adds the answer for a pod of a side, and a party that is no pod.
func (t *Timeline) addOther(sources []source, s *side, g *group, e *fsm.Endpoint, other verdict.Party) []source {
	from, to := inOrder(s, s.party(e, other.Addr.Is6()), other)
	return addSource(sources, t.open(from, to), g)
}

// linkWith returns the link between a workload of a side and a peer that is no pod.
func linkWith(s *side, w *workloadState, other Peer, via Via) Link {
	from, to := inOrder(s, w.peer(), other)
	return Link{from, to, via}
}
