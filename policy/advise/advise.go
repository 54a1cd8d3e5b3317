// Package advise finds parts of a policy that are legal, but probably a mistake.
// policy.Parse can only see the text; this package also looks at the state in which the
// policy will apply.
package advise

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Warning is about one of the given policies.
type Warning struct {
	Ref     policy.Ref
	Path    string // "spec.ingress[0].fromEndpoints"
	Problem string
	Remedy  string
}

// Warnings looks at policies that are about to be set in the state of a View, and returns
// warnings in the same order. It only warns if it is sure about the present state; for
// example, a selector that matches nothing now may match an endpoint that comes later.
func Warnings(view fsm.View, given []*policy.Policy) []Warning {
	a := adviser{labels: labelsOf(view), denies: map[subject]*denies{}}
	replaced := map[policy.Ref]bool{}
	for _, p := range given {
		replaced[p.Ref] = true
		a.add(p)
	}
	var others []*policy.Policy
	for p := range view.Policies() {
		if !replaced[p.Policy.Ref] {
			a.add(p.Policy)
			others = append(others, p.Policy)
		}
	}
	externalNames := AliasesOf(view)
	for _, p := range given {
		a.checkPolicy(p.With(policy.Settings{Ingress: view.PolicySettings().Ingress}))
		for _, w := range AliasWarnings(p, externalNames) {
			a.warn(p.Ref, w.Path, w.Problem, w.Remedy)
		}
	}
	return append(a.out, Ties(given, others)...)
}

// labelsOf returns the labels of every endpoint and of the reserved identities. The adviser tests selectors against them.
func labelsOf(view fsm.View) (l knownLabels) {
	seen := map[uint32]bool{}
	for e := range view.AllEndpoints() {
		if seen[e.Identity] {
			continue
		}
		seen[e.Identity] = true
		if id, ok := view.Identity(e.Identity); ok {
			l.endpoints = append(l.endpoints, id.Labels)
		}
	}
	l.index = policy.NewLabelIndex(l.endpoints)
	for id := uint32(1); policy.ReservedLabels(id) != nil; id++ {
		l.reserved = append(l.reserved, policy.ReservedLabels(id))
		for n := range view.Nodes() {
			if !n.Left && policy.EntityRemoteNode.MatchesIdentity(id) {
				l.nodes = append(l.nodes, policy.NodeLabels(id, n.PeerLabels()))
			}
		}
	}
	return l
}

type knownLabels struct {
	endpoints, reserved, nodes []policy.Labels
	index                      *policy.LabelIndex // of endpoints
}

// hasEndpoint reports whether an endpoint matches a selector, and a further test.
func (l knownLabels) hasEndpoint(s *policy.Selector, test func(policy.Labels) bool) bool {
	for i := range l.index.Matching(s) {
		if test(l.endpoints[i]) {
			return true
		}
	}
	return false
}

type adviser struct {
	labels knownLabels
	groups []*policy.Policy // groups of ranges
	denies map[subject]*denies
	out    []Warning
}

func (a *adviser) add(p *policy.Policy) {
	if p.CIDRGroup != nil {
		a.groups = append(a.groups, p)
	}
	for i := range p.Specs {
		spec := &p.Specs[i]
		for j := range spec.Rules {
			// A deny rule in audit mode drops nothing.
			if r := &spec.Rules[j]; r.Section.Denies() && !spec.Audit && spec.Tier == policy.TierNetworkPolicy {
				key := subject{spec.Subject.String(), spec.Nodes, r.Section.Direction()}
				if a.denies[key] == nil {
					a.denies[key] = newDenies()
				}
				a.denies[key].add(p.Ref, r)
			}
		}
	}
}

func (a *adviser) checkPolicy(p *policy.Policy) {
	for i := range p.Specs {
		spec := &p.Specs[i]
		at := "spec"
		if len(p.Specs) > 1 {
			at = fmt.Sprintf("specs[%d]", i)
		}
		if !spec.Nodes && !a.labels.hasEndpoint(&spec.Subject, spec.Selects) {
			a.warn(p.Ref, at+"."+subjectField(p.Ref.Kind), "selects no endpoint at present",
				"compare it with `varve endpoint list`, or add the endpoint")
		}
		for j := range spec.Rules {
			r := &spec.Rules[j]
			path := fmt.Sprintf("%s.%s[%d]", at, r.Section, r.Index)
			a.checkPeers(p.Ref, path, r)
			denies := a.denies[subject{spec.Subject.String(), spec.Nodes, r.Section.Direction()}]
			if r.Section.Denies() || denies == nil || spec.Tier != policy.TierNetworkPolicy {
				continue
			}
			if d, ok := denies.covering(r); ok {
				a.warn(p.Ref, path, fmt.Sprintf("allows nothing: %s %s[%d] denies everything that it allows, and a deny always wins", d.ref, d.rule.Section, d.rule.Index),
					"remove one of the two")
			}
		}
	}
}

// checkPeers warns of selectors that match nobody, and of groups of ranges that do not exist.
func (a *adviser) checkPeers(ref policy.Ref, path string, r *policy.Rule) {
	for i := range r.Peers {
		if g := r.Peers[i].CIDRGroups; g != nil && !slices.ContainsFunc(a.groups, func(p *policy.Policy) bool { return g.Selects(p.Ref.Name, p.CIDRGroup) }) {
			a.warn(ref, path, fmt.Sprintf("selects no address: there is no CiliumCIDRGroup %s", g), "apply the group too")
		}
		if s := r.Peers[i].Nodes; s != nil && !slices.ContainsFunc(a.labels.nodes, s.Matches) {
			a.warn(ref, path, fmt.Sprintf("its selector %s matches no node at present", s), "compare it with `varve node list -o json`")
		}
		s := r.Peers[i].Selector
		if s == nil || a.labels.hasEndpoint(s, s.Matches) || slices.ContainsFunc(a.labels.reserved, s.Matches) {
			continue
		}
		a.warn(ref, path, fmt.Sprintf("its selector %s matches no endpoint at present", s),
			"compare it with `varve identity list`; without a namespace it selects only in the policy's own namespace")
	}
}

func (a *adviser) warn(ref policy.Ref, path, problem, remedy string) {
	a.out = append(a.out, Warning{ref, path, problem, remedy})
}

func subjectField(k policy.Kind) string {
	if k == eventpb.PolicyKind_NETWORK_POLICY {
		return "podSelector"
	}
	if policy.KindTiered(k) {
		return "subject"
	}
	return "endpointSelector"
}

func matchesAnyPeer(r *policy.Rule) bool {
	return r.AnyPeer || slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.Entity == policy.EntityAll })
}

func coversPorts(d, allow *policy.Rule) bool {
	if d.AllPorts {
		return true
	}
	if allow.AllPorts || len(allow.Ports) == 0 {
		return false
	}
	for _, p := range allow.Ports {
		if !slices.ContainsFunc(d.Ports, func(q policy.Port) bool {
			return q.Protocol == p.Protocol && q.Name == p.Name && (p.Name != "" || q.First <= p.First && p.Last <= q.Last)
		}) {
			return false
		}
	}
	return true
}
