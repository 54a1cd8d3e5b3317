package projections

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Build admits tables to the budget in three steps: their rules, the classes of their scopes, and their rows. In each step
// the node's own tables come first, then those that are enforced already, and then the smallest (ADR 121).

// Locked is one direction of an endpoint whose policy table was not computed. The endpoint is isolated, and has no rule.
type Locked struct {
	Endpoint  fsm.EndpointRef
	Direction policy.Direction
	// Rules changes when a policy that selects the endpoint does.
	Rules uint64
	Why   error // a [SizeError], unless the caller has locked it

	id uint32 // of the endpoint
}

func (l Locked) Error() string { return fmt.Sprintf("%s of %s: %v", l.Direction, l.Endpoint, l.Why) }

// Unwrap returns Why.
func (l Locked) Unwrap() error { return l.Why }

// wantedRules says from what the table of a subject is made.
type wantedRules struct {
	direction policy.Direction
	identity  *fsm.Identity
	ports     []fsm.NamedPort
	selected  []selection
	cost      cost
}

// Ranks of tables and scopes. The lowest is admitted first.
const (
	rankOfHost = iota
	rankHeld
	rankNew
)

// admitRules gives each subject its table.
func (b *builder) admitRules() {
	rank := func(s *subject) int {
		if s.wants.identity.ID == abi.IdentityHost {
			return -1
		}
		return s.wants.cost[ruleEntries]
	}
	slices.SortStableFunc(b.inOrder, func(x, y *subject) int { return cmp.Compare(rank(x), rank(y)) })
	for _, s := range b.inOrder {
		alone := budget{limit: b.budget.limit}
		s.tooLarge = alone.refuses(s.wants.cost)
		if s.tooLarge == nil {
			b.makeTable(s)
		}
	}
}

func (b *builder) makeTable(s *subject) {
	w := s.wants
	rs := b.env.forSubject(w.identity).rulesOf(w.direction, w.selected, w.ports)
	s.enforced, s.audited = rs.enforced, rs.audited
	sc := b.env.newScope(rs, b.ids)
	sc = cmp.Or(b.scopes[sc.id], sc)
	t := b.env.newTable(rs, sc, b.ids)
	if t.id != 0 && b.tables[t.id] == nil {
		// Only its id tells that a table is enforced. All those did fit together, so they may exceed the limit once.
		refusal := b.budget.spend(w.cost)
		if refusal != nil && !b.held[t.id] {
			s.tooLarge = refusal
			return
		}
		b.scopes[sc.id], b.tables[t.id] = sc, t
	}
	s.table = cmp.Or(b.tables[t.id], t)
}

// rankOf returns the rank of a table.
func (b *builder) rankOf(t *table) int {
	switch {
	case b.host != nil && (b.host.subjects[policy.Egress].table == t || b.host.subjects[policy.Ingress].table == t):
		return rankOfHost
	case b.held[t.id]:
		return rankHeld
	}
	return rankNew
}

// scopesInOrder returns the scopes with items in the order of their admission.
func (b *builder) scopesInOrder() []*scope {
	precedence := map[*scope]int{}
	//purity:ordered a scope gets the best rank of its tables
	for _, t := range b.tables {
		precedence[t.scope] = max(precedence[t.scope], rankNew-b.rankOf(t))
	}
	all := slices.SortedFunc(maps.Values(b.scopes), func(x, y *scope) int {
		return cmp.Or(cmp.Compare(precedence[y], precedence[x]), cmp.Compare(len(x.keys), len(y.keys)), cmp.Compare(x.id, y.id))
	})
	return slices.DeleteFunc(all, func(s *scope) bool { return s.id == 0 })
}

// admitClasses computes the classes of a scope, unless the budget refuses them. matches has the matches of the items of
// the scopes that were admitted before, and gets those of s.
func (b *builder) admitClasses(s *scope, matches map[string][]match) *SizeError {
	u, own := b.universes[s.direction], make(map[string][]match, len(s.keys))
	var need cost
	for _, key := range s.keys {
		found, known := matches[key]
		if !known {
			found = u.matches(s.items[key])
		}
		own[key] = found
		need[peerMatches] += len(found)
		if b.budget.refuses(need) != nil {
			return b.budget.refuses(need)
		}
	}
	s.computeClasses(u, own, b.ids)
	need[classMapRows] = len(s.members)
	refusal := b.budget.spend(need)
	if refusal != nil {
		s.classes, s.members = nil, nil
		return refusal
	}
	maps.Copy(matches, own)
	return nil
}

// admitRows refuses the tables for whose rows the budget has no room. With onDemand, it postpones all large tables instead.
func (b *builder) admitRows(onDemand int) {
	bounds, sum := make(map[*table]cost, len(b.tables)), cost{}
	var all []*table
	for _, id := range slices.Sorted(maps.Keys(b.tables)) {
		t := b.tables[id]
		if b.refused[t] != nil {
			continue
		}
		bound := t.rowsBound(slices.Values(t.scope.classes), b.budget.limit)
		if onDemand != 0 && bound[portClaims]+bound[contentBytes]/bytesPerRow > onDemand {
			b.postponed[id] = &postponedTable{table: t, cluster: b.env.cluster, limit: b.budget.limit}
			continue
		}
		all, bounds[t], sum = append(all, t), bound, sum.plus(bound)
	}
	if b.budget.refuses(sum) == nil {
		return
	}
	slices.SortStableFunc(all, func(x, y *table) int {
		return cmp.Or(cmp.Compare(b.rankOf(x), b.rankOf(y)), cmp.Compare(bounds[x][portClaims], bounds[y][portClaims]))
	})
	for _, t := range all {
		refusal := b.budget.spendRows(t, slices.Values(t.scope.classes), bounds[t], b.ids)
		if refusal != nil {
			b.refused[t] = refusal
		}
	}
}

// dropRefused takes the refused tables away from their subjects, with all that only they need.
func (b *builder) dropRefused() {
	if len(b.refused) == 0 {
		return
	}
	clear(b.tables)
	clear(b.scopes)
	for _, s := range b.inOrder {
		s.tooLarge = cmp.Or(s.tooLarge, b.refused[s.table])
		if s.tooLarge == nil && s.table.id != 0 {
			b.tables[s.table.id], b.scopes[s.table.scope.id] = s.table, s.table.scope
		}
	}
	// Their prefixes no longer divide the peers. That only removes peers, so the other scopes fit again.
	b.budget.spent = cost{}
	b.computeClasses()
}

// lock isolates the subjects without a table, and returns their endpoints. The node itself is never locked: that is an error.
func (b *builder) lock() (locked []Locked, err error) {
	for _, s := range b.inOrder {
		if s.tooLarge != nil {
			s.table, s.enforced, s.audited = &table{scope: new(scope)}, true, false
		}
	}
	for _, d := range directions {
		if b.host != nil && b.host.subjects[d].tooLarge != nil {
			return nil, fmt.Errorf("%s of node %s: %w", d, b.node, b.host.subjects[d].tooLarge)
		}
	}
	for _, e := range b.endpoints {
		for d, s := range e.subjects {
			if s == nil || s.tooLarge == nil {
				continue
			}
			l := Locked{Endpoint: e.Ref, Direction: policy.Direction(d), Why: s.tooLarge, id: e.ID}
			for _, revision := range s.revisions {
				l.Rules += uint64(revision)
			}
			locked = append(locked, l)
		}
	}
	return locked, nil
}

// nameTables names each table after its subject with the lowest identity.
func (b *builder) nameTables() {
	first := map[uint64]wantedRules{}
	for _, s := range b.inOrder {
		other, named := first[s.table.id]
		if s.table.id != 0 && (!named || s.wants.identity.ID < other.identity.ID) {
			first[s.table.id] = *s.wants
			b.names[s.table.id] = tableName(s.wants.direction, s.wants.identity)
		}
	}
}

// tableIDs returns the ids of the policy tables of all endpoints. t may be nil.
func (t *Tables) tableIDs() map[uint64]bool {
	if t == nil {
		return nil
	}
	ids := map[uint64]bool{}
	for row := range t.Endpoints.All() {
		ids[row.Value.Egress.Table], ids[row.Value.Ingress.Table] = true, true
	}
	return ids
}

// checkComputed returns an error if tables for verdicts lack the policy table that a question needs.
func (t *Tables) checkComputed(q Question) error {
	for _, l := range t.Locked {
		if t.forVerdicts && l.id == q.Endpoint && abi.Direction(l.Direction) == q.Direction {
			return l.Why
		}
	}
	return nil
}

// whole returns the tables, or an error if they lack a policy table.
func whole(t *Tables, err error) (*Tables, error) {
	if err == nil && len(t.Locked) > 0 {
		return nil, t.Locked[0]
	}
	return t, err
}
