package projections

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// Build computes from scratch what the maps of a node should have. It is a pure function:
// the same View and node always give the same tables. The error is ErrUnknownNode if the
// node is not in the cluster, ErrCollision if two different contents have the same id, or
// ErrTooLarge if the tables exceed [DefaultMaxRows].
//
// These are the steps. Each depends only on the ones before it:
//
//	endpoints, policies -> ruleSet per subject -> table, scope
//	endpoints, identities, prefixes of scopes -> universe
//	item x universe -> matches
//	scope x matches -> classes
//	table x classes -> policy rows
func Build(v fsm.View, node string) (*Tables, error) {
	return whole(build(inputOf(v), node))
}

// BuildEndpoint builds only what the verdicts of one endpoint need: the endpoint's row, the
// classes and policy rows of its two directions, and an ipcache with the prefixes that its
// rules name. Except for the ipcache, these rows are the same as those of Build. The error
// is ErrUnknownEndpoint if the View does not have the endpoint. A very large policy table has
// no rows here: [Tables.Verdict] computes those that it needs.
func BuildEndpoint(v fsm.View, ref fsm.EndpointRef) (*Tables, error) {
	e, ok := v.Endpoint(ref)
	if !ok {
		return nil, fmt.Errorf("endpoint %s: %w", ref, ErrUnknownEndpoint)
	}
	f := inputOf(v)
	f.subject = func(other *fsm.Endpoint, _ *fsm.Identity) bool { return other == e }
	f.onDemand = onDemandRows
	return build(f, e.Node)
}

// BuildHost is BuildEndpoint for the node itself. Its row has the key HostID.
func BuildHost(v fsm.View, node string) (*Tables, error) {
	f := inputOf(v)
	f.subject = func(e *fsm.Endpoint, _ *fsm.Identity) bool { return e.ID == HostID }
	f.onDemand = onDemandRows
	return build(f, node)
}

func inputOf(v fsm.View) input {
	return input{
		view:      v,
		cluster:   v.Cluster(),
		revision:  v.Revision(),
		nodes:     nodesOf(v),
		endpoints: slices.Collect(v.AllEndpoints()),
		policies:  slices.Collect(v.Policies()),
		identity:  v.Identity,
		exact:     exactPeersOf(v),
	}
}

// input is what Build needs from a View, in the order of the View.
type input struct {
	view      fsm.View // for the plain maps, which do not depend on policies
	cluster   string
	revision  log.Revision
	nodes     []*fsm.Node
	endpoints []*fsm.Endpoint
	policies  []*fsm.Policy
	identity  func(uint32) (*fsm.Identity, bool)
	exact     exactPeers
	// subject says which of the node's endpoints get policy tables; nil means all.
	subject func(*fsm.Endpoint, *fsm.Identity) bool
	// rangesOnly leaves out the ipcache rows of endpoints and nodes.
	rangesOnly bool
	// meshed says that there are other clusters, even if the View has none.
	meshed bool
	// l7NeedsIsolation says that its correction holds, even if the View lacks it.
	l7NeedsIsolation bool
	// variants are further peers, which have no rows in the ipcache.
	variants []variant
	// countRow, if set, gets the key of each policy row. Then the tables have no such rows, and no causes.
	countRow func(abi.PolicyKey)
	// maxRows is for [limitFor]. held has the ids of the policy tables that get their room first.
	maxRows int
	held    map[uint64]bool
	// onDemand, if not 0, is the size above which a policy table becomes a [postponedTable].
	onDemand int
}

func build(f input, node string) (*Tables, error) {
	i := slices.IndexFunc(f.nodes, func(n *fsm.Node) bool { return n.Name == node && !n.Left })
	if i < 0 {
		return nil, fmt.Errorf("node %s: %w", node, ErrUnknownNode)
	}
	b := &builder{
		env:      env{policies: f.policies, cluster: f.cluster, hostServesAPI: f.nodes[i].KubeAPIServer, auditMode: f.nodes[i].AuditMode, meshed: f.meshed || f.view.IsMeshed(), localAddresses: f.exact.local(f.nodes[i]), enforcement: enforcementOf(f.nodes[i]), marker: markerOf(f.policies, f.exact)},
		ids:      newIDs(f.cluster),
		node:     node,
		wanted:   f.subject,
		counts:   f.countRow != nil,
		selected: make(map[uint32][]selection),
		subjects: make(map[string]*subject),
		tables:   make(map[uint64]*table),
		scopes:   make(map[uint64]*scope),
		names:    make(map[uint64]string),

		endpoints: make([]endpoint, 0, len(f.endpoints)),
		budget:    budget{limit: limitFor(f.maxRows)},
		held:      f.held,
		refused:   make(map[*table]*SizeError),
		postponed: make(map[uint64]*postponedTable),
	}
	b.env.l7NeedsIsolation = f.l7NeedsIsolation || f.view.Corrected(fsm.CorrectionL7WithoutIsolation)
	b.env.strictHost = f.view.Corrected(fsm.CorrectionStrictHostFirewall)
	b.env.otherProtocols = f.view.Corrected(fsm.CorrectionOtherProtocols)
	for _, e := range f.endpoints {
		id, ok := f.identity(e.Identity)
		if !ok {
			return nil, fmt.Errorf("endpoint %s/%s, identity %d: %w", e.Ref.Namespace, e.Ref.Name, e.Identity, ErrUnknownIdentity)
		}
		b.addEndpoint(e, id)
	}
	b.addHost(f.nodes[i])
	b.nameBases()
	b.nodes, b.further = f.nodes, f.variants
	b.admitRules()
	b.computeClasses()
	b.admitRows(f.onDemand)
	b.dropRefused()
	locked, err := b.lock()
	if err != nil {
		return nil, err
	}
	b.nameTables()
	out := &Tables{Node: node, Revision: f.revision, Names: b.names, Locked: locked, forVerdicts: f.onDemand != 0}
	if len(b.postponed) > 0 {
		out.postponed = b.postponed
	}
	out.extent.known = f.subject == nil && len(locked) == 0
	//purity:ordered the extent has maxima
	for _, t := range b.tables {
		out.extent = out.extent.with(t, len(t.scope.classes))
	}
	if out.Endpoints, err = EndpointMap.Table(b.endpointRows()); err != nil {
		return nil, err
	}
	if f.subject == nil {
		if out.Plain, err = buildPlain(f.view, node); err != nil {
			return nil, err
		}
	}
	if f.rangesOnly {
		b.endpoints, f.nodes = nil, nil
	}
	if out.IPCache, err = IPCacheMap.Table(b.ipcacheRows(f.nodes)); err != nil {
		return nil, err
	}
	classes, reasons := b.classRows()
	if out.Classes, err = ClassMap.Table(classes); err != nil {
		return nil, err
	}
	if out.Reasons, err = newTable(&reasonCodec, reasons); err != nil {
		return nil, err
	}
	if b.counts {
		b.countRows(f.countRow)
		return out, b.ids.err
	}
	policies, learned := b.policyRows()
	if err = policies.fill(out); err != nil {
		return nil, err
	}
	if out.Learned, err = newTable(&learnedCodec, learned); err != nil {
		return nil, err
	}
	return out, b.ids.err
}

// builder holds the results of the steps of Build.
type builder struct {
	env  env
	ids  *ids
	node string
	// wanted says which endpoints of the node get policy tables; nil means all.
	wanted func(*fsm.Endpoint, *fsm.Identity) bool
	counts bool // see input.countRow

	selected   map[uint32][]selection // by identity
	endpoints  []endpoint             // of the cluster, by namespace and name
	nodes      []*fsm.Node
	further    []variant // see input.variants
	host       *endpoint // the node itself; nil if no policy selects it
	subjects   map[string]*subject
	tables     map[uint64]*table // of local subjects
	scopes     map[uint64]*scope
	universes  [2]*universe // by direction
	cidrs      map[netip.Prefix]Cause
	itemCauses map[*scope]causeLists[string]
	names      map[uint64]string

	inOrder   []*subject // the values of subjects
	budget    budget
	held      map[uint64]bool // see input.held
	refused   map[*table]*SizeError
	postponed map[uint64]*postponedTable
}

// endpoint is an endpoint with the results for it.
type endpoint struct {
	*fsm.Endpoint
	identity *fsm.Identity
	subjects [2]*subject // by direction; nil if the endpoint is remote
}

// subject is one direction of all endpoints for which the same rules apply.
type subject struct {
	table     *table
	selected  uint16 // as in the ruleSet
	enforced  bool   // a connection is denied if no row allows it
	audited   bool   // the same, but only by policies in audit mode
	revisions []log.Revision

	// Only Build sets these.
	wants    *wantedRules
	tooLarge *SizeError // why it gets no table
}

func (b *builder) addEndpoint(e *fsm.Endpoint, id *fsm.Identity) {
	ep := endpoint{Endpoint: e, identity: id}
	if e.Node == b.node && (b.wanted == nil || b.wanted(e, id)) {
		ep.subjects[policy.Egress] = b.subject(policy.Egress, id, nil)
		ep.subjects[policy.Ingress] = b.subject(policy.Ingress, id, e.NamedPorts)
	}
	b.endpoints = append(b.endpoints, ep)
}

func (b *builder) subject(d policy.Direction, id *fsm.Identity, ports []fsm.NamedPort) *subject {
	key := fmt.Sprint(d, id.ID, ports)
	if s, ok := b.subjects[key]; ok {
		return s
	}
	selected, ok := b.selected[id.ID]
	if !ok {
		selected = b.env.selecting(id.Labels)
		b.selected[id.ID] = selected
	}
	e := b.env.forSubject(id)
	s := &subject{wants: &wantedRules{d, id, ports, selected, e.rulesCost(d, selected)}}
	s.selected, s.revisions = e.selectedBy(selected)
	b.subjects[key], b.inOrder = s, append(b.inOrder, s)
	return s
}

func tableName(d policy.Direction, id *fsm.Identity) string {
	return d.String() + " of " + id.Labels.String()
}

// nameBases gives names to the base classes.
func (b *builder) nameBases() {
	b.names[abi.ClassAny] = "everyone"
	for _, base := range bases {
		b.names[base] = b.env.reservedLabels(base).String()
	}
	b.names[basePod] = "pods"
	b.names[baseMesh] = "other clusters"
}

// computeClasses computes the classes of every scope, or refuses its tables.
func (b *builder) computeClasses() {
	b.gatherCauses()
	cidrs := slices.SortedFunc(maps.Keys(b.cidrs), netip.Prefix.Compare)
	variants := b.variants()
	for _, d := range []policy.Direction{policy.Egress, policy.Ingress} {
		b.universes[d] = b.env.newUniverse(d, variants, cidrs, b.ids)
	}
	matches, refused := [2]map[string][]match{{}, {}}, map[*scope]*SizeError{}
	for _, s := range b.scopesInOrder() {
		refused[s] = b.admitClasses(s, matches[s.direction])
	}
	//purity:ordered a table has an entry of its own
	for _, t := range b.tables {
		if refused[t.scope] != nil {
			b.refused[t] = refused[t.scope]
		}
	}
}

// gatherCauses finds the rules that use each item of each scope, and every prefix that a rule of a local subject
// names, including exceptions, each with these rules.
func (b *builder) gatherCauses() {
	prefixes := causeLists[netip.Prefix]{}
	b.itemCauses = make(map[*scope]causeLists[string])
	for _, id := range slices.Sorted(maps.Keys(b.tables)) {
		t := b.tables[id]
		if b.counts {
			t.scope.collectPrefixes(prefixes)
			continue
		}
		if b.itemCauses[t.scope] == nil {
			b.itemCauses[t.scope] = causeLists[string]{}
		}
		t.collectCauses(b.itemCauses[t.scope], prefixes)
	}
	b.cidrs = prefixes.merged()
}

// variants returns the variants of all endpoints, and those of nodes that have marks.
func (b *builder) variants() []variant {
	var out []variant
	seen := make(map[uint64]bool)
	add := func(v variant) {
		if !seen[v.number] {
			seen[v.number] = true
			out = append(out, v)
		}
	}
	for _, e := range b.endpoints {
		for _, v := range b.env.marker.endpointVariants(e.Endpoint, b.node, b.ids) {
			v.identity = e.identity
			add(v)
		}
	}
	for _, n := range b.nodes {
		for _, v := range b.env.marker.markedVariants(n, n.Name == b.node, b.ids) {
			add(v)
		}
	}
	for _, v := range b.further {
		add(v)
	}
	slices.SortFunc(out, compareVariants)
	return out
}

// policyRows returns the rows of all policy tables, and the DNS names and requests that
// belong to them.
func (b *builder) policyRows() (rows rowLists, learned []*learnedRow) {
	for _, id := range slices.Sorted(maps.Keys(b.tables)) {
		t := b.tables[id]
		if b.postponed[id] == nil {
			for r := range t.rows(b.ids) {
				rows.add(r)
			}
		}
		for _, s := range t.learnedSets() {
			class := b.ids.learnedClass(s)
			b.names[class] = s.String()
			learned = append(learned, &learnedRow{Key: LearnedKey{t.id, class}, Value: s, Cause: t.learnedCause(s)})
		}
	}
	return rows, learned
}

// countRows calls count with the key of each row of policyRows.
func (b *builder) countRows(count func(abi.PolicyKey)) {
	for _, id := range slices.Sorted(maps.Keys(b.tables)) {
		for some := range b.tables[id].decisions(b.ids) {
			for i := range some.decisions {
				count(policyKey(id, some.class, some.decisions[i].node))
			}
		}
	}
}

// classRows returns the class map's rows for all scopes, and the reasons for each class.
func (b *builder) classRows() (rows []*classRow, reasons []*reasonRow) {
	for _, id := range slices.Sorted(maps.Keys(b.scopes)) {
		s := b.scopes[id]
		causes := b.itemCauses[s].merged()
		for _, c := range s.classes {
			reasons = append(reasons, &reasonRow{Key: ClassIn{s.id, c.id}, Cause: c.cause(causes)})
			b.names[c.id] = joinTokens(c.tokens) + " (" + b.names[c.base] + ")"
		}
		for _, m := range s.members {
			p := b.universes[s.direction].peers[m.peer]
			rows = append(rows, &classRow{
				Key:   abi.ClassKey{Scope: s.id, Peer: p.number},
				Value: abi.ClassValue{Class: m.class.id},
				Cause: Cause{Events: p.events},
			})
		}
	}
	return rows, reasons
}
