package projections

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// live has the tables of a node, and everything that is needed to update them when an event
// changes something. It keeps each thing only as long as something else refers to it:
//
//	endpoint -> variant -> group -> selector          (peers)
//	local endpoint -> subject -> table -> scope -> selector, class
//	table -> prefix -> peers
//
// A row of the class map depends only on a scope and a peer, and a row of the policy map only
// on a table and a class. So such rows are added and removed, but only their cause changes.
type live struct {
	env  env // without policies
	ids  *ids
	node string
	// apiServers is [fsm.View.APIServerAddresses]. If they change, the tables are built from scratch.
	apiServers []netip.Addr

	endpoints *editor[EndpointKey, abi.EndpointValue]
	ipcache   *editor[Prefix, abi.IPCacheValue]
	classes   *editor[abi.ClassKey, abi.ClassValue]
	policy    *editor[abi.PolicyKey, abi.PolicyValue]
	reasons   *editor[ClassIn, struct{}]
	questions *editor[QuestionKey, NameSet]
	requests  *editor[RequestKey, RequestRules]
	learned   *editor[LearnedKey, NameSet]
	plain     []*plainEditor // by plainMaps

	names       map[uint64]string
	namesShared bool // the last Tables has this map: copy it before the next change

	// budget has the cost of all tables and scopes. tooLarge says that it has refused something. Then the update stops
	// anywhere, and x must not be used again.
	budget   budget
	tooLarge bool

	peers
	scopes     map[uint64]*liveScope
	classUsers map[uint64]int // how many scopes have the class
	learnedBy  map[uint64]int // how many tables have the class of a set of names
	tables     map[uint64]*liveTable
	subjects   map[subjectKey]*liveSubject
	identities map[uint32]*localIdentity
	locals     map[fsm.EndpointRef]*localEndpoint
	cidrs      map[netip.Prefix]*cidr
	filling    []classRow            // scratch
	claims     map[Prefix][]claimant // see claimants
	remoteRows []ipcacheRow          // to be written

	// The dirty sets have what the current change has touched. reconcile must update these.
	dirtySubjects map[*liveSubject]struct{}
	dirtyTables   map[*liveTable]struct{} // new, without subject, or with other causes
	dirtyScopes   map[*liveScope]struct{}
	dirtyCIDRs    map[netip.Prefix]struct{}
	dirtyLocals   map[*localEndpoint]struct{}
	dirtyPrefixes map[Prefix]struct{}
}

func newLive(cluster string, self *fsm.Node) *live {
	x := &live{
		env: env{cluster: cluster, hostServesAPI: self.KubeAPIServer, auditMode: self.AuditMode, enforcement: enforcementOf(self)}, ids: newIDs(cluster), node: self.Name,
		endpoints: newEditor(&EndpointMap.codec), ipcache: newEditor(&IPCacheMap.codec),
		classes: newEditor(&ClassMap.codec), policy: newEditor(&PolicyMap.codec), reasons: newEditor(&reasonCodec),
		questions: newEditor(&questionCodec), requests: newEditor(&requestCodec), learned: newEditor(&learnedCodec),
		budget:     budget{limit: limitFor(0)},
		names:      make(map[uint64]string),
		scopes:     make(map[uint64]*liveScope),
		classUsers: make(map[uint64]int),
		learnedBy:  make(map[uint64]int),
		tables:     make(map[uint64]*liveTable),
		subjects:   make(map[subjectKey]*liveSubject),
		identities: make(map[uint32]*localIdentity),
		locals:     make(map[fsm.EndpointRef]*localEndpoint),
		cidrs:      make(map[netip.Prefix]*cidr),
		claims:     make(map[Prefix][]claimant),

		dirtySubjects: make(map[*liveSubject]struct{}),
		dirtyTables:   make(map[*liveTable]struct{}),
		dirtyScopes:   make(map[*liveScope]struct{}),
		dirtyCIDRs:    make(map[netip.Prefix]struct{}),
		dirtyLocals:   make(map[*localEndpoint]struct{}),
		dirtyPrefixes: make(map[Prefix]struct{}),
	}
	x.peers = newPeers(x.env)
	x.name(abi.ClassAny, "everyone")
	for _, base := range bases {
		x.name(base, x.env.reservedLabels(base).String())
	}
	x.name(basePod, "pods")
	x.name(baseMesh, "other clusters")
	x.claim(netip.PrefixFrom(netip.IPv4Unspecified(), 0), claimant{rank: rankDefault, peer: baseWorldIPv4})
	x.claim(netip.PrefixFrom(netip.IPv6Unspecified(), 0), claimant{rank: rankDefault, peer: baseWorldIPv6})
	return x
}

// name sets the readable name of an id; an empty name removes it.
func (x *live) name(id uint64, name string) {
	if x.names[id] == name {
		return
	}
	if x.namesShared {
		x.names, x.namesShared = maps.Clone(x.names), false
	}
	if name == "" {
		delete(x.names, id)
	} else {
		x.names[id] = name
	}
}

// reconcile updates the rows after endpoints, nodes or policies have changed. policies yields
// every policy; new subjects need them. These are the steps. Each relies on the ones before
// it.
//
//	add peers to the existing scopes, and remove them
//	find the tables of changed subjects
//	remove tables without subject; connect new ones to their scopes
//	add prefixes to the existing scopes, and remove them
//	fill new scopes with peers; update causes
//	count the rows of new tables; add them
//	update the rows of endpoints and addresses
func (x *live) reconcile(policies func(func(*fsm.Policy) bool)) {
	x.reconcilePeers()
	//purity:ordered a subject finds its table by content and marks what is to be settled
	for s := range x.dirtySubjects {
		x.reconcileSubject(s, policies)
	}
	if x.tooLarge {
		return
	}
	x.dirtySubjects = emptied(x.dirtySubjects)
	//purity:ordered a table enters or leaves sets, and its scope is found by content
	for t := range x.dirtyTables {
		x.reconcileTable(t)
	}
	//purity:ordered a prefix has rows of its own; classes are counted and found by content
	for p := range x.dirtyCIDRs {
		x.reconcileCIDR(p)
	}
	//purity:ordered a scope has rows of its own; selectors keep their uses in no order
	for s := range x.dirtyScopes {
		if len(s.tables) > 0 {
			x.reconcileScope(s)
		}
	}
	if x.tooLarge {
		return
	}
	//purity:ordered a scope takes its own rows; classes and uses are counted
	for s := range x.dirtyScopes { // last, so that a selector that a new scope also uses is kept
		if len(s.tables) == 0 {
			x.dropScope(s)
		}
	}
	x.dirtyScopes = emptied(x.dirtyScopes)
	x.countNewTables()
	//purity:ordered a table has rows of its own
	for t := range x.dirtyTables {
		x.reconcileRows(t)
	}
	if x.tooLarge {
		return
	}
	x.dirtyTables = emptied(x.dirtyTables)
	//purity:ordered a prefix has one claim of this rank
	for p := range x.dirtyCIDRs {
		x.claimCIDR(p)
	}
	x.dirtyCIDRs = emptied(x.dirtyCIDRs)
	//purity:ordered an endpoint has a row of its own
	for l := range x.dirtyLocals {
		x.reconcileLocal(l)
	}
	x.dirtyLocals = emptied(x.dirtyLocals)
	x.flushRemoteRows()
	//purity:ordered a prefix has a row of its own
	for p := range x.dirtyPrefixes {
		x.reconcilePrefix(p)
	}
	x.dirtyPrefixes = emptied(x.dirtyPrefixes)
}

// maxReusedSet is the largest size of a set that emptied reuses.
const maxReusedSet = 1024

// emptied returns an empty map: m itself, unless it was large. A large map would keep its
// memory, and iterating over it would stay slow.
func emptied[K comparable, V any](m map[K]V) map[K]V {
	if len(m) > maxReusedSet {
		return make(map[K]V)
	}
	clear(m)
	return m
}

// freeze returns the present tables, and the changes since the last call.
func (x *live) freeze(revision log.Revision) (*Tables, Delta) {
	t := &Tables{Node: x.node, Revision: revision, Names: x.names}
	x.namesShared, t.extent.known = true, true
	//purity:ordered the extent has maxima
	for _, each := range x.tables {
		classes := 0
		if each.in != nil {
			classes = len(each.in.classes)
		}
		t.extent = t.extent.with(each.table, classes)
	}
	var d Delta
	t.Endpoints, d.Endpoints = x.endpoints.freeze()
	t.IPCache, d.IPCache = x.ipcache.freeze()
	t.Classes, d.Classes = x.classes.freeze()
	t.Policy, d.Policy = x.policy.freeze()
	t.Reasons, _ = x.reasons.freeze()
	t.Questions, d.Questions = x.questions.freeze()
	t.Requests, d.Requests = x.requests.freeze()
	t.Learned, d.Learned = x.learned.freeze()
	t.Plain, d.Plain = make([]Table[string, string], len(x.plain)), make([]Changes[string, string], len(x.plain))
	for i, e := range x.plain {
		t.Plain[i], d.Plain[i] = e.freeze()
	}
	return t, d
}

// addEndpoint adds an endpoint of a View. removeEndpoint removes it.
func (x *live) addEndpoint(e *fsm.Endpoint, id *fsm.Identity) {
	c := claimant{rank: rankRemoteEndpoint, flags: ownerFlags(e), cause: Cause{Events: endpointEvents(e)}}
	if e.Node == x.node {
		c.rank, c.name = rankLocalEndpoint, localName(e)
	}
	for p, v := range x.env.marker.endpointVariants(e, x.node, x.ids) {
		v.identity, c.peer = id, v.number
		if x.use(v); p.IsValid() {
			x.claim(p, c)
		}
	}
	if e.Node == x.node {
		l := &localEndpoint{Endpoint: e}
		l.subjects[policy.Egress] = x.subject(subjectKey{policy.Egress, uint64(id.ID)}, id, nil)
		l.subjects[policy.Ingress] = x.subject(subjectKey{policy.Ingress, c.peer}, id, e.NamedPorts) // any of its numbers implies the ports
		for _, s := range l.subjects {
			s.users[l] = struct{}{}
		}
		x.locals[e.Ref] = l
		x.dirtyLocals[l] = struct{}{}
	}
}

func (x *live) removeEndpoint(e *fsm.Endpoint) {
	rank, name := rankRemoteEndpoint, ""
	if e.Node == x.node {
		rank, name = rankLocalEndpoint, localName(e)
		l := x.locals[e.Ref]
		delete(x.locals, e.Ref)
		x.dirtyLocals[l] = struct{}{}
		for _, s := range l.subjects {
			delete(s.users, l)
			x.dirtySubjects[s] = struct{}{}
		}
	}
	for p, v := range x.env.marker.endpointVariants(e, x.node, x.ids) {
		if x.unuse(v.number); p.IsValid() {
			x.unclaim(p, rank, name)
		}
	}
}

// localName distinguishes endpoints of this node that have the same address, as adopted ones may.
func localName(e *fsm.Endpoint) string { return e.Ref.Namespace + "\x00" + e.Ref.Name }

// addNode adds a node that has not left. removeNode removes it.
func (x *live) addNode(n *fsm.Node) {
	rank := x.nodeRank(n)
	for _, v := range x.env.marker.markedVariants(n, rank == rankLocalNode, x.ids) {
		x.use(v)
	}
	for p, v := range x.env.marker.nodeVariants(n, rank == rankLocalNode, x.ids) {
		x.claim(p, claimant{rank: rank, name: n.Name, peer: v.number, cause: Cause{Events: []log.Revision{n.Revision}}})
	}
	for p, v := range x.env.marker.furtherVariants(n, rank == rankLocalNode, x.ids) {
		x.claim(p, claimant{rank: x.furtherRank(n), name: n.Name, peer: v.number, cause: Cause{Events: []log.Revision{n.Revision}}})
	}
	if rank == rankLocalNode {
		for _, a := range x.env.localAddresses {
			x.claim(alone(a), claimant{rank: rankLocalAddress, peer: x.ids.localPeer(a), cause: Cause{Events: []log.Revision{n.Revision}}})
		}
		return
	}
	for r, v := range x.env.marker.rangeVariants(n, x.ids) {
		x.claim(r, claimant{rank: rankRange, name: n.Name, peer: v.number, cause: Cause{Events: []log.Revision{n.Revision}}})
	}
}

func (x *live) removeNode(n *fsm.Node) {
	for _, v := range x.env.marker.markedVariants(n, n.Name == x.node, x.ids) {
		x.unuse(v.number)
	}
	for p := range x.env.marker.nodeVariants(n, n.Name == x.node, x.ids) {
		x.unclaim(p, x.nodeRank(n), n.Name)
	}
	for _, a := range x.env.marker.exact.further(n, n.Name == x.node) {
		x.unclaim(alone(a), x.furtherRank(n), n.Name)
	}
	if n.Name == x.node {
		return
	}
	for _, r := range rangesOf(n) {
		x.unclaim(r, rankRange, n.Name)
	}
}

func (x *live) nodeRank(n *fsm.Node) uint8 {
	if n.Name == x.node {
		return rankLocalNode
	}
	return rankRemoteNode
}

func (x *live) furtherRank(n *fsm.Node) uint8 {
	if n.Name == x.node {
		return rankLocalAddress
	}
	return rankFurther
}

// policyChange is a policy before and after a change. was is nil if it is new, and is is nil if it was deleted.
type policyChange struct{ was, is *fsm.Policy }

// changePolicies replaces policies.
func (x *live) changePolicies(changes map[policy.Ref]policyChange) {
	if len(changes) == 0 {
		return
	}
	//purity:ordered an identity has a selection of its own, kept in the order of policies
	for _, id := range x.identities {
		var more []selection
		lost := false
		//purity:ordered the selection is sorted below
		for _, c := range changes {
			lost = lost || c.was != nil && selectsAny(c.was.Policy, id.labels)
			if c.is != nil {
				more = selectionsOf(more, c.is, id.labels)
			}
		}
		if !lost && len(more) == 0 {
			continue
		}
		if lost {
			id.selected = slices.DeleteFunc(id.selected, func(s selection) bool { _, ok := changes[s.policy.Policy.Ref]; return ok })
		}
		id.selected = withSorted(id.selected, more, func(a, b selection) int {
			return cmp.Or(a.policy.Policy.Ref.Compare(b.policy.Policy.Ref), cmp.Compare(a.spec, b.spec))
		})
		for s := range id.subjects {
			x.dirtySubjects[s] = struct{}{}
		}
	}
}

// withSorted returns a sorted list with more elements, which it sorts. It compares only those with others.
func withSorted[T any](sorted, more []T, compare func(a, b T) int) []T {
	slices.SortFunc(more, compare)
	out := make([]T, 0, len(sorted)+len(more))
	for _, x := range more {
		at, _ := slices.BinarySearchFunc(sorted, x, compare)
		out, sorted = append(append(out, sorted[:at]...), x), sorted[at:]
	}
	return append(out, sorted...)
}
