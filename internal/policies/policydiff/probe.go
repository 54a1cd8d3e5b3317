package policydiff

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// assumption is what a policy that is not in the input may do, at one end of all connections.
type assumption int

const (
	nothing assumption = iota
	isolates
	allows
	denies
)

// assumptions returns those that can give a statement an effect.
func (st statement) assumptions() []assumption {
	switch {
	case st.tiered():
		return []assumption{nothing, isolates, allows, denies}
	case st.isolates:
		return []assumption{nothing}
	case st.allows():
		return []assumption{nothing, isolates}
	}
	return []assumption{nothing, allows}
}

// condition returns the [Change.If] of a difference. hidden says that the other end refuses the connections.
func (a assumption) condition(d policy.Direction, hidden bool) string {
	subject, otherEnd := "server", "the client's egress allows it"
	if d == policy.Egress {
		subject, otherEnd = "client", "the server's ingress allows it"
	}
	text := map[assumption]string{
		isolates: "another policy isolates the " + subject,
		allows:   "another policy allows it",
		denies:   "another policy denies it",
	}[a]
	switch {
	case a == nothing:
		return otherEnd
	case hidden:
		return text + ", and " + otherEnd
	}
	return text
}

// policy returns the policy that is assumed, for all pods and nodes.
func (a assumption) policy(d policy.Direction) *policy.Policy {
	var spec policy.Spec
	r := *isolations[d]
	switch a {
	case isolates:
		spec.DefaultDeny[d] = true
	case denies:
		r.Section = [2]policy.Section{policy.Egress: policy.SectionEgressDeny, policy.Ingress: policy.SectionIngressDeny}[d]
		fallthrough
	default:
		spec.Rules = []policy.Rule{r}
	}
	ofNodes := spec
	ofNodes.Nodes = true
	return &policy.Policy{
		Ref:   policy.Ref{Kind: policy.KindCiliumClusterwideNetworkPolicy, Name: "(assumed)"},
		Specs: []policy.Spec{spec, ofNodes},
	}
}

type assumedAt struct {
	assumption assumption
	direction  policy.Direction
}

// probe looks for the effects of statements. Its comparisons have the same parties, and ask only the tables that they need.
type probe struct {
	*standIns
	parties     []Peer
	comparisons map[assumedAt]*comparison
	rows        table[string, *conditionalRow]
}

// conditionalRow is a [Change] with a condition, among the parties of a probe.
type conditionalRow struct {
	effect
	condition, name string
	direction       policy.Direction
	subjects, peers Set
}

// account gives each statement a row, or a conditional one, or an entry in undecided, unless it has no effect. It tries
// the parties of c first, and then witnesses. It adds those that have rows to s.used.
func (s *standIns) account(c *comparison) (probes []*probe, undecided []finding.Gap, err error) {
	var questions []*question
	rules, all := s.rules(), table[string, Peer]{numbers: maps.Clone(s.used.numbers), values: slices.Clone(s.used.values)}
	index, known := newRuleIndex(rules), &probe{standIns: s, parties: c.parties, comparisons: map[assumedAt]*comparison{{}: c}}
	for _, st := range s.unanswered(c, s.changedStatements(rules)) {
		related := index.related(st)
		if ends, whole := s.repeated(st, related); !whole && s.isRefused(st, index) {
			s.refused = append(s.refused, st.rule.String())
		} else if !whole && !known.find(&question{statement: st}, true) {
			q := s.question(st, related, ends)
			for _, p := range slices.Concat(q.subjectWitnesses, q.peerWitnesses) {
				all.add(p.Name, p)
			}
			questions = append(questions, q)
		}
	}
	for _, st := range s.unanswered(c, s.ofChangedParties(c, rules)) {
		known.find(&question{statement: st}, true)
	}
	wider := &probe{standIns: s, parties: s.partiesWith(all.values), comparisons: map[assumedAt]*comparison{}}
	for _, q := range questions {
		switch found := wider.find(q, !s.in.KnownOnly); {
		case found && s.in.KnownOnly:
			undecided = append(undecided,
				CoverageGap(q.rule.String(), "it concerns only pods or nodes that are not known; leave out --known-only to see them"))
		case !found && q.gap != "":
			undecided = append(undecided, CoverageGap(q.rule.String(), q.gap))
		}
	}
	probes = []*probe{known, wider}
	for _, p := range probes {
		for _, c := range p.comparisons {
			err = cmp.Or(err, c.err)
		}
	}
	slices.SortFunc(undecided, func(a, b finding.Gap) int { return cmp.Compare(finding.Text(a), finding.Text(b)) })
	return probes, slices.CompactFunc(undecided, func(a, b finding.Gap) bool { return finding.Text(a) == finding.Text(b) }), err
}

func (p *probe) assuming(a assumption, d policy.Direction) *comparison {
	key, policies := assumedAt{a, d}, p.in.Policies
	if a == nothing {
		key = assumedAt{}
	}
	if p.comparisons[key] == nil {
		if assumed := a.policy(d); a != nothing {
			policies = [2][]*policy.Policy{append(slices.Clip(policies[Old]), assumed), append(slices.Clip(policies[New]), assumed)}
		}
		p.comparisons[key] = newComparison(p.in, policies, p.parties)
	}
	return p.comparisons[key]
}

// find looks for an effect of a statement: first for a row, then for a conditional one. With keep, the result gets it.
func (p *probe) find(q *question, keep bool) bool {
	d := q.direction()
	if found := p.search(p.assuming(nothing, d), q, true); found != nil {
		if keep {
			p.use(found[0])
		}
		return true
	}
	for _, a := range q.assumptions() {
		c := p.assuming(a, d)
		found := p.search(c, q, false)
		for i := 0; keep && i < len(found); i++ {
			p.addRows(c, q.statement, found[i], a.condition(d, a != nothing && !c.givesRow(q.statement, found[i])))
		}
		if found != nil {
			return true
		}
	}
	return false
}

// search returns the differences for the known parties, or else for the first witnesses that have some.
func (p *probe) search(c *comparison, q *question, withRow bool) []difference {
	subjects, peers := [][]int{c.knownSubjects(q.statement)}, []Set{c.knownPeers(q.statement, p.peerSelector(q.statement))}
	for _, w := range q.subjectWitnesses {
		subjects = append(subjects, []int{c.indexOf(w.Name)})
	}
	matched, all := c.peersOf(q.statement), slices.Clone(peers[0])
	for _, w := range q.peerWitnesses {
		if i := c.indexOf(w.Name); matched.Has(i) {
			peers = append(peers, newSet(len(c.parties), i))
			all.add(i)
		}
	}
	for _, members := range subjects {
		if c.differences(q.statement, members, all) == nil {
			continue
		}
		for _, some := range peers {
			found := slices.DeleteFunc(c.differences(q.statement, members, some), func(d difference) bool {
				return withRow && !c.givesRow(q.statement, d)
			})
			if len(found) > 0 {
				return found
			}
		}
	}
	return nil
}

// use adds the witnesses of a difference to the parties of the result.
func (p *probe) use(d difference) {
	for _, i := range slices.AppendSeq(slices.Clone(d.subjects), d.peers.All()) {
		if party := &p.parties[i]; party.Kind == StandIn {
			p.used.add(party.Name, *party)
		}
	}
}

func (p *probe) addRows(c *comparison, st statement, d difference, condition string) {
	p.use(d)
	subjects := newSet(len(p.parties), d.subjects...)
	for _, e := range c.effectsIn(st, d) {
		e = e.conditional()
		row := &conditionalRow{e, condition, d.name, st.direction(), subjects, d.peers}
		row = p.rows.values[p.rows.add(fmt.Sprintf("%s %q %q", row.key(), subjects.key(), d.peers.key()), row)]
		row.ports = row.ports.union(e.ports)
	}
}

// key is equal for rows that differ only in their parties and ports.
func (r *conditionalRow) key() string {
	return fmt.Sprintf("%s %q %q %q %q %d", r.kind, r.before, r.after, r.condition, r.name, r.direction)
}

// addChanges adds the conditional rows to the comparison of the result.
func (p *probe) addChanges(c *comparison) {
	merge := func(rows []*conditionalRow, same, different func(*conditionalRow) *Set) []*conditionalRow {
		var merged table[string, *conditionalRow]
		for _, r := range rows {
			first := merged.values[merged.add(fmt.Sprint(r.key(), r.ports.list(), " ", same(r).key()), r)]
			*different(first) = slices.Clone(*different(first)).with(*different(r))
		}
		return merged.values
	}
	subjects, peers := func(r *conditionalRow) *Set { return &r.subjects }, func(r *conditionalRow) *Set { return &r.peers }
	inResult := func(s Set) Set {
		out := newSet(len(c.parties))
		for i := range s.All() {
			out.add(c.indexOf(p.parties[i].Name))
		}
		return out
	}
	for _, r := range merge(merge(p.rows.values, subjects, peers), peers, subjects) {
		from, to := inResult(r.subjects), inResult(r.peers)
		if r.direction == policy.Ingress {
			from, to = to, from
		}
		c.changes[changeKey{effect: -1 - len(c.changes)}] = &Change{
			Kind: r.kind, From: from, To: to, Name: r.name, Ports: r.ports, Before: r.before, After: r.after, If: r.condition,
		}
	}
}
