package timeline

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// outsideLinks returns the links between a workload of a side and what the other end has outside the cluster, but not
// those through Services.
func (t *Timeline) outsideLinks(s *side, w *workloadState, other End) map[Link]verdict.Openings {
	all, ranges := linkSet{}, t.rangesFor(other, []*workloadState{w})
	var via Via
	if s == t.servers {
		via.Kind = Route
	}
	for _, b := range blocksOf(ranges, t.openAt(s, w.groups, ranges, other.name)) {
		peer := b.peer()
		if other.Kind == OfName && b.isWidest {
			peer.Kind, peer.Name = DNSName, strings.TrimSuffix(other.name, ".")
		}
		all.add(linkWith(s, w, peer, via), b.opening)
	}
	switch {
	case s == t.servers:
		t.addHostPorts(all, w, ranges)
	case other.Kind != OfName && !t.query.Closed:
		t.addNames(all, w, widest(ranges))
	}
	return all.unions()
}

// openAt returns the openings between some groups of a side and each range. name, if set, is what the client knows the ranges by.
func (t *Timeline) openAt(s *side, groups []*group, ranges []verdict.Range, name string) []verdict.Openings {
	open := make([]verdict.Openings, len(ranges))
	for i, r := range ranges {
		var sources []source
		for _, g := range groups {
			sources = t.addOther(sources, s, g, g.pod(t.view), verdict.Party{Addr: r.Addr, Name: name})
		}
		open[i] = unionOf(sources)
	}
	return open
}

// addNames adds a link to each DNS name or pattern in the rules of a client.
func (t *Timeline) addNames(all linkSet, w *workloadState, ranges []verdict.Range) {
	isNamespaced := map[policy.FQDNSelector]bool{}
	for p := range t.policiesOf(w) {
		for peer := range peersOf(p) {
			if peer.FQDN != (policy.FQDNSelector{}) {
				isNamespaced[peer.FQDN] = isNamespaced[peer.FQDN] || policy.KindNamespaced(p.Ref.Kind)
			}
		}
	}
	for _, name := range slices.SortedFunc(maps.Keys(isNamespaced), policy.FQDNSelector.Compare) {
		peer := Peer{Kind: DNSName, Name: strings.TrimSuffix(name.String(), "."), ClusterWide: !isNamespaced[name]}
		key := linkWith(t.clients, w, peer, Via{})
		for _, open := range t.openAt(t.clients, w.groups, ranges, sampleOf(name)) {
			all.add(key, open...)
		}
	}
}

// wildcards fills each wildcard with a label that hardly any rule names.
var wildcards = strings.NewReplacer("**", "_-any-_", "*", "_-any-_")

// sampleOf returns a name that a selector matches.
func sampleOf(s policy.FQDNSelector) string {
	return policy.NormalizeFQDN(wildcards.Replace(s.String()))
}

// addHostPorts adds the links from some ranges to the ports that a server has on its nodes.
func (t *Timeline) addHostPorts(all linkSet, w *workloadState, ranges []verdict.Range) {
	open := map[Via][]verdict.Openings{} // by range
	for _, g := range w.groups {
		if !g.hasHostPorts {
			continue
		}
		direct := t.openAt(t.servers, []*group{g}, ranges, "")
		for f := range servedHostPorts(t.view, g.pod(t.view)) {
			via := Via{Kind: HostPort, Port: f.At.Port()}
			if open[via] == nil {
				open[via] = make([]verdict.Openings, len(ranges))
			}
			for i, r := range ranges {
				if r.Addr.Is6() == f.At.Addr().Is6() {
					open[via][i] = verdict.Union(open[via][i], direct[i].Then(onePort(f.Protocol, f.Claims[0].ContainerPort)))
				}
			}
		}
	}
	for via, byRange := range open {
		for _, b := range blocksOf(ranges, byRange) {
			all.add(linkWith(t.servers, w, b.peer(), via), b.opening)
		}
	}
}

// servedHostPorts yields the frontends of a pod's node at which other machines reach the pod.
func servedHostPorts(view fsm.View, e *fsm.Endpoint) iter.Seq[fsm.HostFrontend] {
	return func(yield func(fsm.HostFrontend) bool) {
		for _, port := range e.HostPorts {
			for _, f := range view.HostFrontends(e.Node, port.Port, port.Protocol) {
				leadsToPod := f.Served() && f.Claims[0].Endpoint.Ref == e.Ref
				if leadsToPod && !f.At.Addr().IsLoopback() && !yield(f) {
					return
				}
			}
		}
	}
}

// policiesOf yields the policies that select some pod of a workload. It may yield one several times.
func (t *Timeline) policiesOf(w *workloadState) iter.Seq[*policy.Policy] {
	return func(yield func(*policy.Policy) bool) {
		for _, g := range w.groups {
			candidates, err := t.verdicts.Selecting(g.pod(t.view))
			t.fail(err)
			for _, p := range candidates {
				selects := slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Selects(g.labels) })
				if selects && !yield(p.Policy) {
					return
				}
			}
		}
	}
}

// peersOf yields the peers of all rules of a policy.
func peersOf(p *policy.Policy) iter.Seq[*policy.Peer] {
	return func(yield func(*policy.Peer) bool) {
		for _, spec := range p.Specs {
			for _, rule := range spec.Rules {
				for i := range rule.Peers {
					if !yield(&rule.Peers[i]) {
						return
					}
				}
			}
		}
	}
}
