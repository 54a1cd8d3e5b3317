package projections

import (
	"net/netip"
	"slices"

	"github.com/tidwall/btree"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// subjectKey identifies a subject: a direction of an identity and, for ingress, a set of
// named ports.
type subjectKey struct {
	direction policy.Direction
	peer      uint64
}

// liveSubject is a subject of local endpoints. Its table is nil until reconcileSubject.
type liveSubject struct {
	subject
	key      subjectKey
	identity *localIdentity
	ports    []fsm.NamedPort
	users    map[*localEndpoint]struct{}
}

// localIdentity is an identity of local endpoints, with the specs that select it, in the
// order of policies.
type localIdentity struct {
	*fsm.Identity
	labels   policy.Labels
	selected []selection
	known    bool // selected is complete
	subjects map[*liveSubject]struct{}
}

type localEndpoint struct {
	*fsm.Endpoint
	subjects [2]*liveSubject
}

// liveTable is a table in use.
type liveTable struct {
	*table
	in          *liveScope // nil if the table has no items
	subjects    map[*liveSubject]struct{}
	itemCauses  map[string]Cause
	prefixes    map[netip.Prefix]Cause // the prefixes that its rules name
	filled      bool                   // its rows exist
	causesStale bool                   // its rules have newer revisions than its rows
	gone        bool
	cost        cost // its part of the budget
}

func (x *live) subject(key subjectKey, id *fsm.Identity, ports []fsm.NamedPort) *liveSubject {
	local, ok := x.identities[id.ID]
	if !ok {
		local = &localIdentity{subjects: make(map[*liveSubject]struct{})}
		x.identities[id.ID] = local
	}
	if local.Identity == nil || local.Revision != id.Revision {
		local.Identity, local.labels, local.known = id, id.Labels, false
		for s := range local.subjects {
			x.dirtySubjects[s] = struct{}{}
		}
	}
	s, ok := x.subjects[key]
	if !ok {
		s = &liveSubject{key: key, identity: local, ports: ports, users: make(map[*localEndpoint]struct{})}
		x.subjects[key] = s
		local.subjects[s] = struct{}{}
		x.dirtySubjects[s] = struct{}{}
	}
	return s
}

// reconcileSubject finds the table of a subject. If nobody uses the subject any more, it
// removes it.
func (x *live) reconcileSubject(s *liveSubject, policies func(func(*fsm.Policy) bool)) {
	if x.tooLarge {
		return
	}
	if len(s.users) == 0 {
		x.leaveTable(s)
		delete(x.subjects, s.key)
		delete(s.identity.subjects, s)
		if len(s.identity.subjects) == 0 {
			delete(x.identities, s.identity.ID)
		}
		return
	}
	id := s.identity
	if !id.known {
		id.known, id.selected = true, nil
		for p := range policies {
			id.selected = selectionsOf(id.selected, p, id.labels)
		}
	}
	e := x.env.forSubject(id.Identity)
	rulesCost, alone := e.rulesCost(s.key.direction, id.selected), budget{limit: x.budget.limit}
	if alone.refuses(rulesCost) != nil {
		x.tooLarge = true
		return
	}
	rs := e.rulesOf(s.key.direction, id.selected, s.ports)
	sc := x.env.newScope(rs, x.ids)
	t := x.env.newTable(rs, sc, x.ids)
	for l := range s.users {
		x.dirtyLocals[l] = struct{}{}
	}
	s.enforced, s.audited, s.revisions = rs.enforced, rs.audited, rs.revisions
	s.selected = rs.selected
	if s.table != nil && s.table.id == t.id {
		if known, ok := x.tables[t.id]; ok && !slices.EqualFunc(known.rules, t.rules, func(a, b *rule) bool { return a.revision == b.revision }) {
			known.rules, known.causesStale = t.rules, true
			x.dirtyTables[known] = struct{}{}
		}
		if known, ok := x.tables[t.id]; ok {
			x.dirtyTables[known] = struct{}{} // its name may change
		}
		return
	}
	x.leaveTable(s)
	x.joinTable(s, t, rulesCost)
}

func (x *live) leaveTable(s *liveSubject) {
	if s.table == nil {
		return
	}
	if t, ok := x.tables[s.table.id]; ok {
		delete(t.subjects, s)
		x.dirtyTables[t] = struct{}{}
	}
	s.table = nil
}

func (x *live) joinTable(s *liveSubject, t *table, rulesCost cost) {
	s.table = t
	if t.id == 0 {
		return
	}
	known, ok := x.tables[t.id]
	if !ok {
		known = &liveTable{table: t, subjects: make(map[*liveSubject]struct{})}
		x.tables[t.id] = known
		x.spend(&known.cost, rulesCost)
	} else if !slices.EqualFunc(known.rules, t.rules, func(a, b *rule) bool { return a.revision == b.revision }) {
		known.rules, known.causesStale = t.rules, true
	}
	s.table = known.table
	known.subjects[s] = struct{}{}
	x.dirtyTables[known] = struct{}{}
}

// reconcileTable removes a table without subjects, and connects a new one to its scope and
// prefixes.
func (x *live) reconcileTable(t *liveTable) {
	if len(t.subjects) == 0 {
		x.dropTable(t)
		return
	}
	first := (*liveSubject)(nil)
	//purity:ordered subjects of one table and one identity give it one name
	for s := range t.subjects {
		if first == nil || s.identity.ID < first.identity.ID {
			first = s
		}
	}
	x.name(t.id, tableName(first.key.direction, first.identity.Identity))
	if t.filled && !t.causesStale {
		return
	}
	t.gatherCauses()
	//purity:ordered a prefix keeps its tables in no order
	for p := range t.prefixes {
		x.useCIDR(p, t)
	}
	if t.scope.id == 0 {
		return
	}
	if t.in == nil {
		in, ok := x.scopes[t.scope.id]
		if !ok {
			in = newLiveScope(t.scope)
			x.scopes[in.id] = in
		}
		t.in, t.scope = in, in.scope
		in.tables[t] = struct{}{}
	}
	x.dirtyScopes[t.in] = struct{}{}
}

// gatherCauses finds the rules that explain the rows of classes and prefixes.
func (t *liveTable) gatherCauses() {
	items, prefixes := causeLists[string]{}, causeLists[netip.Prefix]{}
	t.collectCauses(items, prefixes)
	t.itemCauses, t.prefixes = items.merged(), prefixes.merged()
}

func (x *live) dropTable(t *liveTable) {
	delete(x.tables, t.id)
	x.ids.release("table", t.id)
	x.name(t.id, "")
	t.gone = true
	x.refund(&t.cost, t.cost)
	//purity:ordered a prefix keeps its tables in no order
	for p := range t.prefixes {
		x.unuseCIDR(p, t)
	}
	if t.in != nil {
		delete(t.in.tables, t)
		x.dirtyScopes[t.in] = struct{}{}
	}
	x.dropRows(t.id, func(abi.PolicyKey) bool { return true }, abi.PolicyKey{Table: t.id})
	for _, row := range x.learned.rowsWhile(LearnedKey{Table: t.id}, func(k LearnedKey) bool { return k.Table == t.id }) {
		x.learned.remove(row.Key)
		x.dropLearned(row.Key.Class)
	}
}

// dropRows removes rows of a table. It begins with key first, and stops when more returns
// false.
func (x *live) dropRows(table uint64, more func(abi.PolicyKey) bool, first abi.PolicyKey) {
	for _, row := range x.policy.removeWhile(first, func(k abi.PolicyKey) bool { return k.Table == table && more(k) }) {
		if row.Value.Flags&abi.PolicyDNS != 0 {
			x.questions.remove(QuestionKey{row.Value.Row})
		}
		if row.Value.Flags&abi.PolicyL7 != 0 {
			x.requests.remove(RequestKey{row.Value.Row})
		}
		x.ids.release("row", row.Value.Row)
	}
}

// reconcileRows adds the rows of a new table, and updates the causes of a table with newer
// rules.
func (x *live) reconcileRows(t *liveTable) {
	if x.tooLarge || t.gone || (t.filled && !t.causesStale) {
		return
	}
	x.putLearned(t)
	defer func() { t.filled, t.causesStale = true, false }()
	x.putNewRows(t, t.general(x.ids))
	if t.in == nil {
		return
	}
	//purity:ordered rows of a class are its own
	for _, c := range t.in.classes {
		x.putNewRows(t, t.ofClass(c.class, x.ids))
	}
}

// putNewRows is putRows for all rows of a table. They cost something only if it is new.
func (x *live) putNewRows(t *liveTable, all []decided) {
	if t.filled || x.spend(&t.cost, decisionsCost(all)) {
		x.putRows(t, all)
	}
}

func (x *live) putRows(t *liveTable, all []decided) {
	var hint btree.PathHint
	for _, some := range all {
		for _, row := range t.policyRowsOf(some, x.ids) {
			if t.filled {
				putRow(x.policy, row.PolicyRow)
			} else {
				x.policy.put(row.PolicyRow, &hint)
			}
			if row.Value.Flags&abi.PolicyDNS != 0 {
				putRow(x.questions, row.question())
			}
			if row.Value.Flags&abi.PolicyL7 != 0 {
				putRow(x.requests, row.request())
			}
		}
	}
}

// putRow adds a row. If an equal row exists, it only updates the cause.
func putRow[K, V comparable](e *editor[K, V], row *Row[K, V]) {
	if have, ok := e.get(row.Key); ok && have.Value == row.Value {
		e.setCause(row.Key, row.Cause)
	} else {
		e.set(row.Key, row.Value, row.Cause)
	}
}

// putLearned adds a table's sets of DNS names, or updates their causes.
func (x *live) putLearned(t *liveTable) {
	for _, s := range t.learnedSets() {
		class := x.ids.learnedClass(s)
		if !t.filled {
			if x.learnedBy[class]++; x.learnedBy[class] == 1 {
				x.name(class, s.String())
			}
		}
		putRow(x.learned, &learnedRow{Key: LearnedKey{t.id, class}, Value: s, Cause: t.learnedCause(s)})
	}
}

// dropLearned says that a table no longer uses the class of a set of names.
func (x *live) dropLearned(class uint64) {
	if x.learnedBy[class]--; x.learnedBy[class] == 0 {
		delete(x.learnedBy, class)
		x.name(class, "")
		x.ids.release("learned", class)
	}
}

// reconcileLocal adds, updates or removes the row of an endpoint.
func (x *live) reconcileLocal(l *localEndpoint) {
	if x.locals[l.Ref] != l {
		if !x.isLocal(l.ID) {
			x.endpoints.remove(EndpointKey{l.ID})
		}
		return
	}
	if l.ID == HostID && !l.isSelected() {
		x.endpoints.remove(EndpointKey{HostID})
		return
	}
	row := x.env.endpointRow(l.Endpoint, &l.subjects[policy.Egress].subject, &l.subjects[policy.Ingress].subject)
	if have, ok := x.endpoints.get(row.Key); !ok || have.Value != row.Value {
		x.endpoints.set(row.Key, row.Value, row.Cause)
	} else {
		x.endpoints.setCause(row.Key, row.Cause)
	}
}

// isLocal reports whether another endpoint now has the id. Then the row belongs to that
// one.
func (x *live) isLocal(id uint32) bool {
	for _, l := range x.locals {
		if l.ID == id {
			return true
		}
	}
	return false
}
