package projections

import (
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// allowLocalhost is the name of the implicit rule that allows the local host to reach every
// container.
const allowLocalhost = "allow-localhost"

// rule is a rule of a policy in the table of one direction.
type rule struct {
	ref      RuleRef
	revision log.Revision // of the policy; 0 for an implicit rule
	deny     bool
	audit    bool // of a policy in audit mode: a deny drops nothing
	// The peers to which it applies: all of them (any), those of base classes (bases), and
	// those that match an item.
	any   bool
	bases baseSet
	items []string // keys, sorted
	// everyIPv4 says that it also applies to all IPv4 addresses, whoever has them.
	everyIPv4 bool
	// It also applies to addresses that the subject has learned from DNS for one of these
	// names.
	learned NameSet
	// The ports to which it applies: nodes and, for egress, named ports of the peers
	// (named). A named port is also an item of the scope, because its number depends on the
	// peer's class.
	nodes []portPrefix
	named []string     // keys of items, sorted
	from  *policy.Rule // nil for an implicit rule
	// ports are the ports of from. For ingress, named ports are replaced by the subject's
	// numbers.
	ports []policy.Port
	// yields is what [ruleSet.yield] has added to its rules for requests; empty: they hold as written. onlyReports says
	// that they report instead, because only a policy in audit mode isolates the subject.
	yields      string
	onlyReports bool
	// alone is the cause of all that only this rule explains. It is empty until [table.cause] needs it.
	alone Cause
}

// ruleSet has the rules of one direction of a subject, in the order of tiers, policies, specs and
// rules, and the items that they use.
type ruleSet struct {
	direction policy.Direction
	rules     []*rule
	enforced  bool // some policy denies by default, or the node does
	audited   bool // the same, for a policy in audit mode
	tiered    bool // some rule is in the Admin or Baseline tier
	items     map[string]item
	// selected has abi.EndpointSelected and abi.EndpointAuditSelected, which are the same in both directions.
	selected  uint16
	revisions []log.Revision // of the policies that select the subject, ascending
}

// selection is a spec of a policy that selects a subject.
type selection struct {
	policy *fsm.Policy
	spec   int
}

// selectionsOf appends to out the specs of a policy that select these labels.
func selectionsOf(out []selection, p *fsm.Policy, labels policy.Labels) []selection {
	for i := range p.Policy.Specs {
		if p.Policy.Specs[i].Selects(labels) {
			out = append(out, selection{p, i})
		}
	}
	return out
}

// selecting returns the specs that select a subject.
func (e env) selecting(labels policy.Labels) (selected []selection) {
	for _, p := range e.policies {
		selected = selectionsOf(selected, p, labels)
	}
	return selected
}

// rulesOf returns the rules of the specs that select a subject. ports are the subject's named
// ports: ingress rules need their numbers, egress rules ignore them.
func (e env) rulesOf(d policy.Direction, selected []selection, ports []fsm.NamedPort) *ruleSet {
	s := &ruleSet{direction: d, items: make(map[string]item), enforced: e.enforcement.mode == fsm.EnforceAlways}
	if e.enforcement.mode == fsm.EnforceNever {
		return s
	}
	var yielding []*rule
	s.selected, s.revisions = e.selectedBy(selected)
	for _, x := range inTierOrder(selected) {
		p, spec := x.policy, &x.policy.Policy.Specs[x.spec]
		s.enforced = s.enforced || spec.DefaultDeny[d] && !spec.Audit
		s.audited = s.audited || spec.DefaultDeny[d] && spec.Audit
		for j := range spec.Rules {
			if r := &spec.Rules[j]; r.Section.Direction() == d {
				out := e.rule(s, r, RefOf(p.Policy, x.spec, r), p.Revision, ports)
				out.audit, s.tiered = spec.Audit, s.tiered || out.tiered()
				s.rules = append(s.rules, out)
				if e.l7NeedsIsolation && policy.YieldsToIsolation(spec, r) {
					yielding = append(yielding, out)
				}
			}
		}
	}
	if len(yielding) > 0 && !s.enforced {
		s.yield(yielding)
	}
	if d == policy.Ingress && (s.enforced || s.audited) {
		s.rules = append(s.rules, &rule{
			ref:   RuleRef{Implicit: allowLocalhost},
			bases: e.entityBases(policy.EntityHost),
			nodes: []portPrefix{{}},
		})
	}
	return s
}

// selectedBy returns the fields selected and revisions of a ruleSet.
func (e env) selectedBy(selected []selection) (flags uint16, revisions []log.Revision) {
	if e.enforcement.mode == fsm.EnforceNever {
		return 0, nil
	}
	revisions = slices.Grow(revisions, len(selected))
	for _, x := range selected {
		flags |= selectedFlag(&x.policy.Specs[x.spec])
		revisions = append(revisions, x.policy.Revision)
	}
	slices.Sort(revisions)
	return flags, slices.Compact(revisions)
}

// selectedFlag returns the flag of the endpoints that a spec selects.
func selectedFlag(spec *policy.Spec) uint16 {
	if spec.Audit {
		return abi.EndpointAuditSelected
	}
	return abi.EndpointSelected
}

func (e env) rule(s *ruleSet, r *policy.Rule, ref RuleRef, revision log.Revision, ports []fsm.NamedPort) *rule {
	out := &rule{ref: ref, revision: revision, deny: r.Section.Denies(), from: r, ports: r.Ports}
	for i := range r.Peers {
		if entity := r.Peers[i].Entity; entity != "" {
			out.any = out.any || entity == policy.EntityAll
			out.bases |= e.entityBases(entity)
		}
	}
	peers := r.Peers
	if out.tiered() {
		peers = e.addWidePeers(s, out)
	}
	out.learned = namesOf(r)
	if out.any = out.any || r.AnyPeer; out.any {
		out.bases = 0
	}
	switch {
	case r.AllPorts:
		out.nodes = []portPrefix{{}}
	case s.direction == policy.Ingress:
		out.ports = resolvePorts(r.Ports, ports)
		out.nodes = numericPrefixes(out.ports)
	default:
		out.nodes = numericPrefixes(r.Ports)
		for i := range r.Ports {
			if r.Ports[i].Name != "" {
				out.addNamed(s, r, &r.Ports[i])
			}
		}
		out.named = sortedUnique(out.named)
	}
	if len(out.nodes) == 0 || out.any {
		return out
	}
	for i := range peers {
		// A group of machines without known members has neither a selector nor a CIDR.
		if p := &peers[i]; p.Selector != nil || marksNodes(p) || p.CIDR.IsValid() {
			out.items = append(out.items, s.add(item{peer: p}))
		}
	}
	out.items = sortedUnique(out.items)
	return out
}

// addNamed adds an egress rule's named port for each of its peers. Only pods have named
// ports, so the rule's entities matter only if they include all pods.
func (r *rule) addNamed(s *ruleSet, from *policy.Rule, port *policy.Port) {
	if r.any || r.bases.has(basePod) {
		r.named = append(r.named, s.add(item{name: port.Name, protocol: port.Protocol}))
		return
	}
	for i := range from.Peers {
		if p := &from.Peers[i]; p.Selector != nil {
			r.named = append(r.named, s.add(item{peer: p, name: port.Name, protocol: port.Protocol}))
		}
	}
}

func sortedUnique(keys []string) []string {
	slices.Sort(keys)
	return slices.Compact(keys)
}

// add adds an item to the rule set and returns its key.
func (s *ruleSet) add(it item) string {
	key := it.key()
	s.items[key] = it
	return key
}

// numericPrefixes returns the nodes of all ports with numbers, without duplicates.
func numericPrefixes(ports []policy.Port) []portPrefix {
	var out []portPrefix
	for _, p := range ports {
		if p.Name == "" {
			out = appendRange(out, p.Protocol, p.First, p.Last)
		}
	}
	slices.SortFunc(out, comparePortPrefixes)
	return slices.Compact(out)
}

// resolvePorts replaces named ports by their numbers. It drops names that the pod does not
// have.
func resolvePorts(ports []policy.Port, named []fsm.NamedPort) []policy.Port {
	if !slices.ContainsFunc(ports, func(p policy.Port) bool { return p.Name != "" }) {
		return ports
	}
	out := make([]policy.Port, 0, len(ports))
	for _, p := range ports {
		if p.Name == "" {
			out = append(out, p)
			continue
		}
		for _, n := range named {
			if n.Name == p.Name && n.Protocol == p.Protocol {
				numbered := p
				numbered.Name, numbered.First, numbered.Last = "", n.Port, n.Port
				out = append(out, numbered)
			}
		}
	}
	return out
}
