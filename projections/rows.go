package projections

import (
	"iter"
	"math/bits"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// table has the rules of one direction of some subjects.
type table struct {
	id    uint64 // 0: no rules
	rules []*rule
	scope *scope
	// classLens has the prefix lengths of all rules that name peers by items, even if no
	// class has rows for them now. So it changes only with the table, and rows that are
	// added later are found without a change of the endpoint's row.
	classLens uint32
	baseLens  uint32 // of rules that name peers by base classes
	anyLens   uint32
	asksDNS   bool // some rule restricts DNS questions
	asksL7    bool // some rule restricts requests
	byName    bool // some rule opens addresses by DNS names
	tiering
	// excludes has the flags abi.PolicyExcludesIPv4, abi.PolicyExcludesIPv6 and abi.PolicyExcludesPods.
	excludes uint32
	// A table has at most generalClaims rows, and itemClaims more for each class, unless it has tiers or namesPorts.
	generalClaims, itemClaims int
	namesPorts                bool
	contentBytes              int // of the DNS names and requests in all rules; no row has more
	// indexed is nil until [table.index] is called.
	indexed *ruleIndex
}

// newTable makes the table of a rule set and computes its id.
func (e env) newTable(rs *ruleSet, s *scope, ids *ids) *table {
	t := &table{rules: rs.rules, scope: s}
	if len(t.rules) == 0 {
		return t
	}
	const usualRule = 192 // bytes
	c := content{make([]byte, 0, usualRule*len(t.rules))}
	c.num(uint64(rs.direction)).flag(e.hostServesAPI).num(uint64(len(t.rules)))
	for _, r := range t.rules {
		t.contentBytes += r.describe(&c)
		t.asksDNS = t.asksDNS || r.asksDNS()
		t.asksL7 = t.asksL7 || r.asksL7()
		t.byName = t.byName || r.learned != ""
		if rs.direction == policy.Ingress {
			t.excludes |= r.excludes(rs)
		}
		t.excludes |= e.marker.exact.excludesPods(r, rs)
		for _, n := range r.nodes {
			if r.bases != 0 {
				t.baseLens |= n.lens()
			}
			if len(r.items) > 0 || r.learned != "" {
				t.classLens |= n.lens()
			}
		}
		t.countClaims(r)
		if len(r.named) > 0 {
			t.namesPorts = true
			t.classLens |= portPrefix{protocol: 1, bits: 16}.lens()
		}
	}
	if rs.tiered {
		t.addTiers(rs, &c)
	}
	t.id = ids.id("table", &c)
	for _, d := range t.anyRows() {
		t.anyLens |= d.node.lens()
	}
	return t
}

func (t *table) countClaims(r *rule) {
	general := bits.OnesCount32(uint32(r.bases))
	if r.any || r.learned != "" {
		general++
	}
	if t.generalClaims += general * len(r.nodes); len(r.items) > 0 {
		t.itemClaims += len(r.nodes)
	}
}

// describe adds everything that distinguishes r from another rule. The section already says
// whether it denies. It returns the size of what the rule says about DNS names and requests.
func (r *rule) describe(c *content) (contentBytes int) {
	c.num(uint64(r.ref.Policy.Kind)).str(r.ref.Policy.Namespace).str(r.ref.Policy.Name)
	c.num(uint64(r.ref.Spec)).num(uint64(r.ref.Section)).num(uint64(r.ref.Index)).str(r.ref.Implicit)
	c.flag(r.any).flag(r.audit).num(uint64(r.bases))
	c.num(uint64(len(r.items)))
	for _, key := range r.items {
		c.str(key)
	}
	c.num(uint64(len(r.nodes)))
	for _, n := range r.nodes {
		c.num(uint64(n.protocol)<<24 | uint64(n.bits)<<16 | uint64(n.port))
	}
	c.num(uint64(len(r.named)))
	for _, key := range r.named {
		c.str(key)
	}
	c.str(string(r.learned))
	if r.from == nil {
		return 0
	}
	before := len(c.b)
	if r.yields != "" {
		c.str(r.yields).flag(r.onlyReports)
	}
	for i := range r.from.Ports {
		if p := &r.from.Ports[i]; p.DNS != nil || p.L7 != nil {
			c.str(p.String())
		}
	}
	return len(c.b) - before
}

// anyRows returns the rows for every peer.
func (t *table) anyRows() []decision {
	if t.tiered {
		return nil
	}
	var claims []claim
	for _, i := range t.index().general {
		if r := t.rules[i]; r.any {
			claims = r.claimNodes(claims, i)
		}
	}
	return resolve(claims, func(n portPrefix) inside { return t.contentRulesAt(nil, n) })
}

// baseRows returns the rows for peers of a base class, without those for every peer.
func (t *table) baseRows(base uint64) []decision {
	var claims []claim
	for _, i := range t.index().general {
		if r := t.rules[i]; r.bases.has(base) {
			claims = r.claimNodes(claims, i)
		}
	}
	return resolve(claims, func(n portPrefix) inside { return t.contentRulesAt(&class{id: base, base: base}, n) })
}

// classRows returns the rows for peers of class c, without those of its base class and
// those for every peer.
func (t *table) classRows(c *class) []decision {
	return resolve(t.classClaims(c), func(n portPrefix) inside { return t.contentRulesAt(c, n) })
}

// classClaims returns the claims of the rules that match peers of c by an item.
func (t *table) classClaims(c *class) (claims []claim) {
	rules := t.rulesOf(c)
	claims = slices.Grow(claims, len(rules))
	for _, i := range rules {
		r := t.rules[i]
		if r.names(c) {
			claims = r.claimNodes(claims, i)
		}
		for named := range c.among(r.named) {
			n := portPrefix{protocol: t.scope.items[named.item].protocol, bits: 16, port: named.port}
			claims = append(claims, claim{node: n, deny: r.deny, audit: r.audit, rule: i})
		}
	}
	return claims
}

// appliesTo reports whether the rule applies to peers of c. It ignores r.any.
func (r *rule) appliesTo(c *class) bool {
	return r.bases.has(c.base) || r.names(c) || c.learned != "" && c.learned == r.learned
}

// names reports whether one of the rule's items matches peers of c.
func (r *rule) names(c *class) bool {
	for range c.among(r.items) {
		return true
	}
	return false
}

func (r *rule) claimNodes(claims []claim, index int) []claim {
	for _, n := range r.nodes {
		claims = append(claims, claim{node: n, deny: r.deny, audit: r.audit, rule: index})
	}
	return claims
}

// rows yields all policy rows of t.
func (t *table) rows(ids *ids) iter.Seq[namedRow] {
	return func(yield func(namedRow) bool) {
		for some := range t.decisions(ids) {
			if slices.ContainsFunc(t.policyRowsOf(some, ids), func(r namedRow) bool { return !yield(r) }) {
				return
			}
		}
	}
}

// decided has the decisions of a table for the peers of one class.
type decided struct {
	class     uint64
	decisions []decision
}

// decisions yields all decisions of t.
func (t *table) decisions(ids *ids) iter.Seq[decided] {
	return func(yield func(decided) bool) {
		all := func(some []decided) bool {
			return !slices.ContainsFunc(some, func(d decided) bool { return !yield(d) })
		}
		more := all(t.general(ids))
		for _, c := range t.scope.classes {
			more = more && all(t.ofClass(c, ids))
		}
	}
}

// general returns the decisions that do not depend on the classes of the scope.
func (t *table) general(ids *ids) (out []decided) {
	if t.tiered {
		for _, base := range rowBases {
			out = append(out, t.tierRows(&class{id: base, base: base}, ids)...)
		}
		return out
	}
	out = []decided{{abi.ClassAny, t.anyRows()}}
	for _, base := range rowBases {
		out = append(out, decided{base, t.baseRows(base)})
	}
	for _, s := range t.learnedSets() {
		out = append(out, decided{ids.learnedClass(s), t.learnedRows(s)})
	}
	return out
}

// ofClass returns the decisions for a class of the scope.
func (t *table) ofClass(c *class, ids *ids) []decided {
	if t.tiered {
		return t.tierRows(c, ids)
	}
	return []decided{{c.id, t.classRows(c)}}
}

// namedRow is a policy row, with the DNS names or requests that it allows.
type namedRow struct {
	*PolicyRow
	names    NameSet
	requests RequestRules
}

// question returns the row with the DNS names.
func (r namedRow) question() *questionRow {
	return &questionRow{Key: QuestionKey{r.Value.Row}, Value: r.names, Cause: r.Cause}
}

// request returns the row with the requests.
func (r namedRow) request() *requestRow {
	return &requestRow{Key: RequestKey{r.Value.Row}, Value: r.requests, Cause: r.Cause}
}

// policyRowsOf returns the rows for some decisions. They share one allocation, since they are removed together.
func (t *table) policyRowsOf(of decided, ids *ids) []namedRow {
	out, slab := make([]namedRow, 0, len(of.decisions)), make([]PolicyRow, len(of.decisions))
	for i, d := range of.decisions {
		key := policyKey(t.id, of.class, d.node)
		slab[i] = PolicyRow{
			Key:   key,
			Value: abi.PolicyValue{Row: ids.row(key, d), Verdict: d.verdict, Flags: d.flags()},
			Cause: t.cause(d.rules),
		}
		row := namedRow{PolicyRow: &slab[i]}
		if d.dns != nil {
			row.Value.Flags |= abi.PolicyDNS
			row.names = nameSet(d.dns.Names)
		}
		if t.asksL7 && d.verdict == abi.VerdictAllow && slices.ContainsFunc(d.rules, func(i int) bool { return t.rules[i].ref.Implicit == allowLocalhost }) {
			// Probes from the host are always allowed, whatever they request.
			row.Value.Flags |= abi.PolicyPlain
		} else if d.l7 != nil {
			row.Value.Flags |= abi.PolicyL7
			row.requests = RequestRules(d.l7.Text())
		}
		out = append(out, row)
	}
	return out
}

// cause returns the rules at some positions, and the revisions of their policies.
func (t *table) cause(rules []int) Cause {
	if len(rules) == 1 && t.rules[rules[0]].alone.Rules != nil {
		return t.rules[rules[0]].alone
	}
	var c Cause
	c.Rules = slices.Grow(c.Rules, len(rules))
	for _, i := range rules {
		c.Rules = append(c.Rules, t.rules[i].ref)
		if rev := t.rules[i].revision; rev != 0 {
			c.Events = append(c.Events, rev)
		}
	}
	c.Rules = slices.Compact(c.Rules) // a rule for the API server is followed by one for its service
	c.Events = ascending(c.Events)
	if len(rules) == 1 {
		t.rules[rules[0]].alone = c
	}
	return c
}

// ascending sorts revisions in place, and removes duplicates and zeros.
func ascending(revs []log.Revision) []log.Revision {
	slices.Sort(revs)
	revs = slices.Compact(revs)
	if len(revs) > 0 && revs[0] == 0 {
		revs = revs[1:]
	}
	return revs
}
