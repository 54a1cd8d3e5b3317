package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// tables has everything that follows from the log. A State changes its own tables, and a
// View has a frozen copy. The two share all tree nodes that have not changed since.
// tableList and indexList describe the fields.
type tables struct {
	cluster  string
	revision log.Revision
	chain    log.Hash
	timeNS   int64
	rows     log.Digest // of every row below; sum adds the tables with one row
	// nextIdentity is the number at which the search for a free one starts.
	nextIdentity   uint32
	followerEpoch  uint64 // the highest Event.Epoch
	correctedAt    correctedAt
	recovery       Recovery
	rotation       Rotation
	upgrade        Upgrade
	policySettings PolicySettings
	setBacks       []SetBack  // never written in place
	forgotten      *forgotten // nil until a stream of notes is forgotten

	namespaces table[string, Namespace]
	nodes      table[string, Node]
	identities table[uint32, Identity]
	endpoints  table[string, Endpoint] // by EndpointRef.key
	policies   table[string, Policy]   // by policyKey
	names      table[string, Name]     // by nameKey
	requests   requestRing
	parts      table[uint32, part] // of the restore that is under way
	sessions   table[log.Revision, session]
	answers    table[string, answers] // by answersKey
	notes      table[string, Note]
	rewinds    table[log.Revision, Rewind]

	services table[string, Service]     // by ServiceRef.key
	lists    table[string, BackendList] // by BackendsRef.key
	backends table[string, Backend]     // by backendKey
	// These indexes follow from the three tables above. listsOf finds the lists of a
	// service (listsOfKey). answering finds the lists that have an address (listsByAddrKey).
	// claims finds the services that claim a frontend (Service.claim).
	listsOf, listsByAddr, claims sorted[string, string]
	// hints has sums over the lists of each service that has a ready backend.
	hints sorted[string, hintCounts]

	edge       table[string, VIPConfig] // by VIPConfig.String
	announcers table[string, Announcer] // by addressKey
	conditions table[string, Condition] // by node

	members table[string, member]    // by the stream of the object
	waiting sorted[string, struct{}] // index of the services that lack an address of a pool

	credentials table[string, Credential]
	settings    *Settings                // nil until somebody sets them
	workloads   table[string, Workload]  // by EndpointRef.key
	clusters    table[string, Cluster]   // the other clusters, by name
	groups      table[string, Group]     // by Group.ID
	exports     table[string, Export]    // by Export.key
	assertions  table[string, Assertion] // by EndpointRef.key

	// These indexes follow from the rows above. A State that continues from a View needs them.
	servers          sorted[string, string]     // name of each node that has not left, by ServerID
	owners           sorted[string, owner]      // the owner of each address
	hostPorts        sorted[string, string]     // keys of the endpoints with host ports; see hostPortKey
	private          sorted[string, string]     // keys of the endpoints with a private address, by addressKey and key
	byLabels         sorted[string, uint32]     // number of an identity, by labelKey
	released         sorted[string, uint32]     // identities without endpoints, by releasedKey: the oldest first
	remoteIdentities int                        // number of identities of other clusters
	selectorServices sorted[string, struct{}]   // services with a selector, by ServiceRef.key
	policiesWithRefs sorted[string, struct{}]   // policies that refer to services or groups, by policyKey
	poolBlocks       sorted[string, string]     // last address of each block of a pool, by its first one and the pool
	poolsByAge       sorted[string, *VIPConfig] // each pool, by ageKey: the oldest first
	nodeServices     sorted[string, struct{}]   // services whose rows depend on labels or modes of nodes, by ServiceRef.key
	machineAddrs     sorted[string, string]     // names of the nodes that list an address; see machineKeys
	announcersOf     sorted[string, string]     // addressKey of each announcer, by its node and that key
	dnsAddrCount     sorted[string, int]        // number of addresses under all names of an endpoint

	journal

	// recorded has the tables without the facts of a Draft; nil if this is not a Draft.
	recorded *tables
}

// endpointDegree makes tree nodes of at most 31 rows. Endpoints change at random places,
// and the first change to a tree node after a View copies it, so small nodes are cheaper.
const endpointDegree = 16

func newTables(cluster string) tables {
	t := tables{cluster: cluster, nextIdentity: minIdentity, journal: newJournal()}
	for _, table := range tableList {
		if table.create != nil {
			table.create(&t)
		}
	}
	for _, index := range indexList {
		index.create(&t)
	}
	return t
}

// freeze returns a copy that later changes of t do not affect, in O(1).
func (t *tables) freeze() *tables {
	c := *t
	for _, table := range tableList {
		if table.freeze != nil {
			table.freeze(&c)
		}
	}
	for _, index := range indexList {
		index.freeze(&c)
	}
	return &c
}

// sum returns the state digest.
func (t *tables) sum() log.Hash {
	d := t.rows
	for _, table := range tableList {
		if table.sum == nil {
			continue
		}
		if h, exists := table.sum(t); exists {
			d.Add(h)
		}
	}
	return d.Sum()
}

func (r EndpointRef) key() string { return r.Namespace + keySep + r.Name }

// refOf returns the name for which a key stands. Both share their memory.
func refOf(key string) EndpointRef {
	namespace, name, _ := strings.Cut(key, keySep)
	return EndpointRef{namespace, name}
}

// keySep sorts before every character of a name. So keys sort like pairs (namespace, name).
const keySep = "\x00"

func policyKey(r policy.Ref) string {
	return string([]byte{byte(r.Kind)}) + r.Namespace + keySep + r.Name
}

// nameKey makes the names of one endpoint neighbours in the table.
func nameKey(endpoint, name string) string { return endpoint + keySep + name }

// View is the state at one revision. It is immutable, takes O(1) to make, and any number of
// goroutines may read it. The zero View is that of an empty log. Rows are shared: never
// write to them.
type View struct{ t *tables }

var noTables = newTables("")

func (v View) tables() *tables {
	if v.t == nil {
		return &noTables
	}
	return v.t
}

// Revision is the last revision that the View includes; 0 for the empty log.
func (v View) Revision() log.Revision { return v.tables().revision }

// Chain is the chain value at Revision.
func (v View) Chain() log.Hash { return v.tables().chain }

// TimeNS is the effective time of Revision, in nanoseconds since the Unix epoch.
func (v View) TimeNS() int64 { return v.tables().timeNS }

// Cluster is the name that was given to New.
func (v View) Cluster() string { return v.tables().cluster }

// Digest is the state digest. It is equal on every replica at the same revision. It covers
// every row and the next identity number. It does not cover revision, chain and time, nor
// the text of rejections, which a later version may word differently.
func (v View) Digest() log.Hash { return v.log().sum() }

// Endpoint finds an endpoint of any cluster.
func (v View) Endpoint(ref EndpointRef) (*Endpoint, bool) {
	return lookup(v.tables().endpoints, ref.key())
}

// Endpoints yields every endpoint of this cluster, sorted by namespace and name.
func (v View) Endpoints() iter.Seq[*Endpoint] {
	return ofThisCluster(v.AllEndpoints(), (*Endpoint).Cluster)
}

// AllEndpoints yields every endpoint, also those of other clusters.
func (v View) AllEndpoints() iter.Seq[*Endpoint] { return all(v.tables().endpoints) }

// EndpointsIn yields every endpoint of a namespace, sorted by name.
func (v View) EndpointsIn(namespace string) iter.Seq[*Endpoint] {
	return func(yield func(*Endpoint) bool) {
		v.tables().inNamespace(namespace, func(c *cell[string, Endpoint]) bool { return yield(&c.row) })
	}
}

// EndpointsFrom yields the endpoints of all clusters from a name on, sorted by namespace and name.
func (v View) EndpointsFrom(first EndpointRef) iter.Seq[*Endpoint] {
	return ascending(v.tables().endpoints, first.key(), "")
}

// WorkloadsIn yields every workload of a namespace, sorted by name.
func (v View) WorkloadsIn(namespace string) iter.Seq[*Workload] {
	return ascending(v.tables().workloads, namespace+keySep, namespace+keySep)
}

// PoliciesIn yields the policies of a namespace, sorted by kind and name; with "", those of the whole cluster.
func (v View) PoliciesIn(namespace string) iter.Seq[*Policy] {
	return func(yield func(*Policy) bool) {
		for kind := range policy.Kind(len(eventpb.PolicyKind_name)) {
			prefix := policyKey(policy.Ref{Kind: kind, Namespace: namespace})
			for p := range ascending(v.tables().policies, prefix, prefix) {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// ascending yields the rows from a key on, as long as their keys have a prefix.
func ascending[T any](t table[string, T], first, prefix string) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		rows := 0
		tree(t).Ascend(first, func(key string, c *cell[string, T]) bool {
			rows++
			return strings.HasPrefix(key, prefix) && yield(&c.row)
		})
		rowvisits.Add(rows)
	}
}

// Identity finds an identity by its number. Reserved ones are not in the View.
func (v View) Identity(id uint32) (*Identity, bool) { return lookup(v.tables().identities, id) }

// Identities yields every identity, sorted by number. It includes those with Refs 0, whose
// number is still reserved for their labels.
func (v View) Identities() iter.Seq[*Identity] { return all(v.tables().identities) }

// Namespace finds a namespace that was set. A namespace that exists only because it has
// endpoints has no row.
func (v View) Namespace(name string) (*Namespace, bool) { return lookup(v.tables().namespaces, name) }

// Namespaces yields every namespace, sorted by name.
func (v View) Namespaces() iter.Seq[*Namespace] { return all(v.tables().namespaces) }

// Node finds a node of any cluster, also one that has left.
func (v View) Node(name string) (*Node, bool) { return lookup(v.tables().nodes, name) }

// Nodes yields every node of this cluster, sorted by name. It includes those that have
// left.
func (v View) Nodes() iter.Seq[*Node] { return ofThisCluster(v.AllNodes(), (*Node).Cluster) }

// AllNodes yields every node, also those of other clusters.
func (v View) AllNodes() iter.Seq[*Node] { return all(v.tables().nodes) }

// NodeByServer finds the node that runs on a machine; none if it has left.
func (v View) NodeByServer(id string) (*Node, bool) {
	name, ok := tree(v.tables().servers).Get(id)
	if !ok {
		return nil, false
	}
	return v.Node(name)
}

// Policy finds a policy.
func (v View) Policy(ref policy.Ref) (*Policy, bool) {
	return lookup(v.tables().policies, policyKey(ref))
}

// Policies yields every policy, sorted by kind, namespace and name.
func (v View) Policies() iter.Seq[*Policy] { return all(v.tables().policies) }

// Names yields every DNS name that an endpoint has asked for, sorted by endpoint and name.
func (v View) Names() iter.Seq[*Name] { return all(v.tables().names) }

// NamesOf yields the DNS names that an endpoint has asked for, sorted.
func (v View) NamesOf(ref EndpointRef) iter.Seq[*Name] {
	return func(yield func(*Name) bool) {
		namesOf(v.tables().names, ref.key(), func(_ string, n *Name) bool { return yield(n) })
	}
}

// NameOf finds a DNS name that an endpoint has asked for.
func (v View) NameOf(ref EndpointRef, name string) (*Name, bool) {
	return lookup(v.tables().names, nameKey(ref.key(), name))
}

// namesOf calls fn for each name of an endpoint, until fn returns false.
func namesOf(t table[string, Name], endpoint string, fn func(key string, n *Name) bool) {
	from := nameKey(endpoint, "")
	tree(t).Ascend(from, func(key string, c *cell[string, Name]) bool {
		return strings.HasPrefix(key, from) && fn(key, &c.row)
	})
}

// Rewinds yields the revisions at which the log continued from an older copy of itself, the
// oldest first.
func (v View) Rewinds() iter.Seq[*Rewind] { return all(v.tables().rewinds) }

// StreamRevision returns the revision of the last event that changed what the stream is
// about. Use it as Event.expected_revision. For an endpoint, it may be the event that gave
// its namespace new labels. It is 0 if the subject does not exist; a node that has left
// counts as not existing.
func (v View) StreamRevision(stream string) log.Revision {
	return v.tables().streamRevision(stream)
}

func (t *tables) streamRevision(stream string) log.Revision {
	kind, rest, _ := strings.Cut(stream, "/")
	switch kind {
	case "policy":
		ref, err := policy.ParseStream(stream)
		if err != nil {
			return 0
		}
		if p, ok := lookup(t.policies, policyKey(ref)); ok {
			return p.Revision
		}
	case "namespace":
		if n, ok := lookup(t.namespaces, rest); ok {
			return n.Revision
		}
	case "endpoint":
		namespace, name, _ := strings.Cut(rest, "/")
		if e, ok := lookup(t.endpoints, EndpointRef{namespace, name}.key()); ok {
			return e.Revision
		}
	case "dns":
		namespace, name, ofEndpoint := strings.Cut(rest, "/")
		if !ofEndpoint {
			return 0 // node events about names use journal_seq instead
		}
		var newest log.Revision
		namesOf(t.names, EndpointRef{namespace, name}.key(), func(_ string, n *Name) bool {
			newest = max(newest, n.Revision)
			return true
		})
		return newest
	case "node":
		if n, ok := lookup(t.nodes, rest); ok && !n.Left {
			return n.Revision
		}
	case "service":
		namespace, name, _ := strings.Cut(rest, "/")
		if x, ok := lookup(t.services, ServiceRef{namespace, name}.key()); ok {
			return x.Revision
		}
	case "backends":
		namespace, name, _ := strings.Cut(rest, "/")
		if l, ok := lookup(t.lists, BackendsRef{namespace, name}.key()); ok {
			return l.Revision
		}
	case "condition":
		if x, ok := lookup(t.conditions, rest); ok {
			return x.Revision
		}
	case "encryption":
		if n, ok := lookup(t.nodes, rest); ok && n.Encryption != nil {
			return n.Encryption.Revision
		}
	case "cluster":
		if rest == "settings" {
			return t.currentSettings().Revision
		}
		if rest == "recovery" {
			return t.recovery.Revision
		}
		if rest == "ca" {
			return t.rotation.revision()
		}
		if rest == "policy" {
			return t.policySettings.Revision
		}
		if rest == "upgrade" {
			return t.upgrade.Revision
		}
		if rest == "time" {
			return t.lastSetBack()
		}
		if rest == "corrections" {
			return slices.Max(t.correctedAt[:])
		}
		var newest log.Revision
		if rest == "addresses" {
			for a := range all(t.announcers) {
				newest = max(newest, a.Revision)
			}
		}
		if rest == "keys" {
			for _, n := range t.nodesThatEncrypt() {
				newest = max(newest, n.Encryption.Renew)
			}
		}
		return newest
	case "export":
		namespace, name, _ := strings.Cut(rest, "/")
		if x, ok := lookup(t.exports, (&Export{Ref: ServiceRef{namespace, name}}).key()); ok {
			return x.Revision
		}
	case "assertion":
		if a, ok := lookup(t.assertions, ParseEndpointRef(rest).key()); ok {
			return a.Revision
		}
	case "clustermesh":
		if x, ok := lookup(t.clusters, rest); ok {
			return x.Revision
		}
	case "edge":
		if o, ok := lookup(t.edge, rest); ok {
			return o.Revision
		}
	case "group":
		if g, ok := lookup(t.groups, rest); ok {
			return g.Revision
		}
	case "credential":
		if c, ok := lookup(t.credentials, rest); ok && !c.expired(t.timeNS) {
			return c.Revision
		}
	case "note":
		if n, ok := lookup(t.notes, rest); ok {
			return n.Revision
		}
	case "backup":
		var newest log.Revision
		for r := range all(t.rewinds) {
			if r.Node == rest {
				newest = r.Revision
			}
		}
		return newest
	case "restore":
		var newest log.Revision
		for p := range all(t.parts) {
			if p.restore == rest {
				newest = p.revision
			}
		}
		return newest
	}
	return 0
}

func lookup[K cmp.Ordered, T any](t table[K, T], key K) (*T, bool) {
	c, ok := tree(t).Get(key)
	if !ok {
		return nil, false
	}
	return &c.row, true
}

func all[K cmp.Ordered, T any](t table[K, T]) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		rows := 0
		tree(t).Scan(func(_ K, c *cell[K, T]) bool {
			rows++
			return yield(&c.row)
		})
		rowvisits.Add(rows)
	}
}
