package projections

import (
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// A table with a rule of the Admin or Baseline tier has the final result in each row (ADR 85). A peer finds only the
// rows of one class, its own or else its base class, so no deny in another row can overrule an Accept. The rules of the
// table are in the order in which they are tried.

// tiering has what the rows of a table with tiers depend on, besides its rules.
type tiering struct {
	tiered bool
	// enforced and audited are those of the ruleSet. The Baseline tier is tried only for a subject that is not isolated.
	enforced, audited bool
	// learns says that a rule of a tier has DNS names. Such a rule cannot ask for the DNS proxy, so all questions
	// that are allowed go there.
	learns bool
	names  []NameSet // the result of learnedSets
}

// dnsNodes are the ports of DNS servers.
var dnsNodes = []portPrefix{{policy.ProtoTCP, 16, 53}, {policy.ProtoUDP, 16, 53}}

// everyQuestion sends questions to the DNS proxy, and refuses none.
var everyQuestion = &policy.DNSRules{Names: []policy.FQDNSelector{policy.EveryFQDN}}

func (r *rule) tiered() bool { return r.ref.Tier != policy.TierNetworkPolicy }

// inTierOrder returns specs in the order in which they are tried. It does not change its argument.
func inTierOrder(selected []selection) []selection {
	if !slices.ContainsFunc(selected, func(s selection) bool { return policy.KindTiered(s.policy.Ref.Kind) }) {
		return selected
	}
	return slices.SortedStableFunc(slices.Values(selected), func(a, b selection) int {
		return policy.CompareSpecs(a.policy.Ref, &a.policy.Specs[a.spec], b.policy.Ref, &b.policy.Specs[b.spec])
	})
}

// addTiers makes t a table with tiers, and adds to the content of its id what the rows then depend on.
func (t *table) addTiers(rs *ruleSet, c *content) {
	t.tiering = tiering{tiered: true, enforced: rs.enforced, audited: rs.audited, names: t.learnedSets()}
	c.flag(t.enforced).flag(t.audited)
	for _, r := range t.rules {
		c.str(r.ref.Tier.String()).str(r.ref.Name).flag(r.everyIPv4)
		t.learns = t.learns || (r.tiered() && r.learned != "")
		for _, n := range r.nodes {
			if r.any || r.everyIPv4 {
				t.baseLens |= n.lens()
			}
		}
	}
	if t.learns {
		t.asksDNS, t.baseLens = true, t.baseLens|dnsNodes[0].lens()
	}
	t.classLens |= t.baseLens
}

// tierRows returns all rows for peers of c, which may be a base class. For peers in the world, these include the rows
// for DNS names.
func (t *table) tierRows(c *class, ids *ids) []decided {
	claims := t.classClaims(c)
	for _, i := range t.index().general {
		if r := t.rules[i]; r.matchesWithoutItems(c) {
			claims = r.claimNodes(claims, i)
		}
	}
	if t.learns {
		for _, n := range dnsNodes {
			claims = append(claims, claim{node: n, rule: noRule})
		}
	}
	byAddress := t.newPortTree(c, claims)
	out := []decided{{c.id, byAddress.rows(byAddress.resultAt)}}
	if !abi.IsWorld(c.base) {
		return out
	}
	for _, names := range t.names {
		named, more := *c, slices.Clone(claims)
		named.learned = names
		for _, i := range t.index().byNames[names] {
			more = t.rules[i].claimNodes(more, i)
		}
		byName := t.newPortTree(&named, more)
		rows := byName.rows(func(n portPrefix) result { return byName.resultAt(n).overriding(byAddress.resultAt(n)) })
		out = append(out, decided{nameClass(names, c, ids), rows})
	}
	return out
}

// namesByClass is the policy of a subject whose table has tiers and DNS names.
var namesByClass = abi.PolicyRef{Flags: abi.PolicyNamesByClass}

// nameClass returns the class of the rows for peers of c that are known by one of some names.
func nameClass(names NameSet, c *class, ids *ids) uint64 {
	return namesByClass.NameClass(ids.learnedClass(names), c.id)
}

// portTree has the rules that apply to one class, by the nodes at which they begin to match.
type portTree struct {
	table   *table
	class   *class
	byNode  map[portPrefix][]claim
	nodes   []portPrefix // ancestors first
	matched map[portPrefix]matched
}

func (t *table) newPortTree(c *class, claims []claim) *portTree {
	x := &portTree{table: t, class: c}
	x.byNode, x.nodes = groupClaims(claims)
	x.matched = make(map[portPrefix]matched, len(x.nodes))
	for _, n := range x.nodes {
		m := nearest(x.matched, n, nothingMatched)
		for _, c := range x.byNode[n] {
			if c.rule != noRule {
				m.add(t.rules[c.rule], c.rule)
			}
		}
		x.matched[n] = m
	}
	return x
}

// nearest returns the value of n or of its nearest ancestor that has one.
func nearest[T any](values map[portPrefix]T, n portPrefix, otherwise T) T {
	for at := range n.upwards {
		if v, ok := values[at]; ok {
			return v
		}
	}
	return otherwise
}

// resultAt returns what happens to packets for a node, unless a narrower node says otherwise.
func (x *portTree) resultAt(n portPrefix) result {
	r := x.table.decide(nearest(x.matched, n, nothingMatched))
	if !r.passes {
		return r
	}
	r.inside = x.table.contentRulesAt(x.class, n)
	watched := x.table.learns && slices.Contains(dnsNodes, n)
	if !r.used.byPolicies {
		// Rules without a tier restrict nothing here, but their toFQDNs still need the answers.
		watched, r.inside = watched || r.dns != nil, inside{}
	}
	if watched && r.dns == nil {
		r.dns = everyQuestion
	}
	if r.l7 != nil {
		r.requests = r.l7.Text()
	}
	return r
}

// rows returns a row for each node whose result differs from that of the nearest node above it.
func (x *portTree) rows(resultAt func(portPrefix) result) (out []decision) {
	results := make(map[portPrefix]result, len(x.nodes))
	for _, n := range x.nodes {
		r := resultAt(n)
		if r.dns != nil || !r.sameRow(nearest(results, n, emptyResult)) {
			out = append(out, x.row(n, r))
		}
		results[n] = r
	}
	return out
}

// row returns the row for a result, with the rules that have led to it.
func (x *portTree) row(n portPrefix, r result) decision {
	if r.isEmpty() {
		return decision{node: n}
	}
	rules := x.table.rules
	d := decision{node: n, verdict: r.used.verdict, audited: r.audited(), named: r.named, inside: r.inside}
	d.plain = r.named && r.used.decider != noRule && rules[r.used.decider].ref.Tier == policy.TierAdmin
	switch {
	case r.named || r.dns != nil:
		d.verdict = abi.VerdictAllow
	case d.audited && r.strict.isolated && !x.table.enforced:
		d.verdict, d.audited = abi.VerdictNone, false // the endpoint's row has it reported as a default deny
	}
	d.rules = append(d.rules, r.strict.passedBy[:]...) // in audit mode, those on the way to the deny
	for _, o := range slices.Compact([]outcome{r.used, r.strict}) {
		if d.verdict == abi.VerdictNone && !d.audited {
			continue
		}
		d.rules = append(d.rules, o.decider)
		if !o.byPolicies {
			continue
		}
		for at := range n.upwards {
			for _, c := range x.byNode[at] {
				untiered := c.rule != noRule && !rules[c.rule].tiered()
				counts := r.passes || !c.audit
				if untiered && c.deny == o.denies() && counts {
					d.rules = append(d.rules, c.rule)
				}
			}
		}
	}
	slices.Sort(d.rules)
	d.rules = slices.DeleteFunc(slices.Compact(d.rules), func(i int) bool { return i == noRule })
	return d
}
