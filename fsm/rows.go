package fsm

import (
	"cmp"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// cell holds a row and its part of the digest. A cell that a View can see never changes;
// the State replaces it. A cell that no View has seen is changed in place, which makes a
// long replay cheap.
type cell[K cmp.Ordered, T any] struct {
	key   K
	row   T
	hash  log.Hash // valid if hashed
	epoch *epoch
	// hashed says that hash is part of State.rows. Rows are only hashed when a View is
	// taken: most rows of a replay are gone before anybody asks for a digest.
	hashed bool
	gone   bool // removed before it was hashed
}

// epoch is the time between two Views of a State. Epochs are compared by address, so those
// of two States are never equal.
type epoch struct{ _ byte }

// tableWriter writes the rows of one table, and keeps the digest up to date. Like [sorted], it must have no methods.
type tableWriter[K cmp.Ordered, T any] struct {
	name     string // in the digest
	canon    func([]byte, *T) []byte
	unhashed []*cell[K, T]
	// cells caches cells that were looked up: finding one here is much cheaper than in the tree. It is nil for tables
	// that events seldom read.
	cells map[K]*cell[K, T]
}

// findCell returns the cell of a key.
func findCell[K cmp.Ordered, T any](w *tableWriter[K, T], t table[K, T], key K) (*cell[K, T], bool) {
	c, ok := w.cells[key]
	if ok {
		return c, true
	}
	if c, ok = tree(t).Get(key); ok && w.cells != nil {
		w.cells[c.key] = c
	}
	return c, ok
}

// setCell stores a cell in the table.
func setCell[K cmp.Ordered, T any](w *tableWriter[K, T], t table[K, T], c *cell[K, T]) {
	tree(t).Set(c.key, c)
	if w.cells != nil {
		w.cells[c.key] = c
	}
}

// maxUnhashed limits the memory of cells that are not hashed yet.
const maxUnhashed = 131072

// writers has one writer (type rows) for each table.
type writers struct {
	namespace tableWriter[string, Namespace]
	node      tableWriter[string, Node]
	identity  tableWriter[uint32, Identity]
	endpoint  tableWriter[string, Endpoint]
	policy    tableWriter[string, Policy]
	name      tableWriter[string, Name]
	part      tableWriter[uint32, part]
	session   tableWriter[log.Revision, session]
	answers   tableWriter[string, answers]
	note      tableWriter[string, Note]
	rewind    tableWriter[log.Revision, Rewind]

	service  tableWriter[string, Service]
	list     tableWriter[string, BackendList]
	backends tableWriter[string, Backend]

	edge      tableWriter[string, VIPConfig]
	announcer tableWriter[string, Announcer]
	condition tableWriter[string, Condition]

	credential tableWriter[string, Credential]
	workload   tableWriter[string, Workload]
	cluster    tableWriter[string, Cluster]
	group      tableWriter[string, Group]
	export     tableWriter[string, Export]
	assertion  tableWriter[string, Assertion]
	member     tableWriter[string, member]
}

func newWriters() (w writers) {
	for _, table := range tableList {
		if table.newWriter != nil {
			table.newWriter(&w)
		}
	}
	return w
}

// hashPending hashes all rows that are not hashed yet.
func (s *State) hashPending() {
	for _, table := range tableList {
		if table.hashPending != nil {
			table.hashPending(s)
		}
	}
}

// sum returns the state digest.
func (s *State) sum() log.Hash {
	s.hashPending()
	return s.tables.sum()
}

func hashPending[K cmp.Ordered, T any](s *State, w *tableWriter[K, T]) {
	for _, c := range w.unhashed {
		if c.gone {
			continue
		}
		s.scratch = w.canon(s.scratch[:0], &c.row)
		c.hash, c.hashed = log.RowHash(w.name, nil, s.scratch), true
		s.rows.Add(c.hash)
	}
	// Do not keep the memory that a long replay needed.
	if clear(w.unhashed); cap(w.unhashed) > 1024 {
		w.unhashed = nil
	}
	w.unhashed = w.unhashed[:0]
}

// hashLater adds a cell to the list of those that hashPending must hash.
func hashLater[K cmp.Ordered, T any](s *State, w *tableWriter[K, T], c *cell[K, T]) {
	if len(w.unhashed) == maxUnhashed {
		live := w.unhashed[:0]
		for _, c := range w.unhashed {
			if !c.gone {
				live = append(live, c)
			}
		}
		clear(w.unhashed[len(live):])
		if w.unhashed = live; len(live) > maxUnhashed/2 {
			hashPending(s, w)
		}
	}
	w.unhashed = append(w.unhashed, c)
}

// put stores a row, and replaces the one with the same key. A pointer to the old row may
// see the change.
func put[K cmp.Ordered, T any](s *State, t table[K, T], w *tableWriter[K, T], key K, row T) {
	if c, ok := findCell(w, t, key); ok {
		*edit(s, t, w, c) = row
		return
	}
	add(s, t, w, key, row)
}

// add stores a row whose key the table lacks.
func add[K cmp.Ordered, T any](s *State, t table[K, T], w *tableWriter[K, T], key K, row T) {
	c := &cell[K, T]{key: key, row: row, epoch: s.epoch}
	setCell(w, t, c)
	hashLater(s, w, c)
}

// edit returns a cell's row for writing. If a View may have the cell, it first puts a copy
// into the table.
func edit[K cmp.Ordered, T any](s *State, t table[K, T], w *tableWriter[K, T], c *cell[K, T]) *T {
	switch {
	case c.epoch != s.epoch:
		s.rows.Remove(c.hash)
		c = &cell[K, T]{key: c.key, row: c.row, epoch: s.epoch}
		setCell(w, t, c)
	case c.hashed:
		s.rows.Remove(c.hash)
		c.hashed = false
	default:
		return &c.row // it is already on the list of unhashed cells
	}
	hashLater(s, w, c)
	return &c.row
}

// remove deletes a row from table and digest, if it exists.
func remove[K cmp.Ordered, T any](s *State, t table[K, T], w *tableWriter[K, T], key K) {
	c, ok := tree(t).Delete(key)
	if !ok {
		return
	}
	delete(w.cells, key)
	if c.hashed {
		s.rows.Remove(c.hash)
		return
	}
	c.gone = true
}

// countRef changes how many endpoints have an identity. This number is not in the digest.
func (s *State) countRef(id uint32, by int) *Identity {
	t, w := s.tables.identities, &s.write.identity
	c, _ := findCell(w, t, id)
	if c.epoch != s.epoch {
		c = &cell[uint32, Identity]{key: id, row: c.row, hash: c.hash, hashed: true, epoch: s.epoch}
		setCell(w, t, c)
	}
	c.row.Refs += by
	return &c.row
}

func (s *State) putNamespace(n Namespace) {
	s.note(Change{Kind: ChangeNamespace, name: n.Name})
	put(s, s.namespaces, &s.write.namespace, n.Name, n)
}

func (s *State) putNode(n Node) {
	s.note(Change{Kind: ChangeNode, name: n.Name})
	s.indexMachine(n.Name, &n)
	put(s, s.nodes, &s.write.node, n.Name, n)
	s.indexServer(&n)
}

// indexServer updates the index of nodes by machine.
func (s *State) indexServer(n *Node) {
	if n.ServerID == "" {
		return
	}
	if !n.Left {
		tree(s.servers).Set(n.ServerID, n.Name)
	} else if name, _ := tree(s.servers).Get(n.ServerID); name == n.Name {
		tree(s.servers).Delete(n.ServerID)
	}
}

// node finds a node by name.
func (s *State) node(name string) (*Node, bool) {
	c, ok := findCell(&s.write.node, s.nodes, name)
	if !ok {
		return nil, false
	}
	return &c.row, true
}

func (s *State) putIdentity(i Identity) {
	s.note(Change{Kind: ChangeIdentity, identity: i.ID})
	put(s, s.identities, &s.write.identity, i.ID, i)
}

func (s *State) putEndpoint(key string, e Endpoint) {
	s.note(Change{Kind: ChangeEndpoint, namespace: e.Ref.Namespace, name: e.Ref.Name})
	s.countEndpoint(key, &e)
	put(s, s.endpoints, &s.write.endpoint, key, e)
}

// editEndpoint returns the row of an endpoint for writing.
func (s *State) editEndpoint(c *cell[string, Endpoint]) *Endpoint {
	s.note(Change{Kind: ChangeEndpoint, namespace: c.row.Ref.Namespace, name: c.row.Ref.Name})
	return edit(s, s.endpoints, &s.write.endpoint, c)
}

// endpointCell finds an endpoint without allocating a key.
func (s *State) endpointCell(ref EndpointRef) (*cell[string, Endpoint], bool) {
	s.scratch = append(append(append(s.scratch[:0], ref.Namespace...), keySep...), ref.Name...)
	if c, ok := s.write.endpoint.cells[string(s.scratch)]; ok {
		return c, true
	}
	return findCell(&s.write.endpoint, s.endpoints, string(s.scratch))
}

func (s *State) putName(key string, n Name) {
	if strings.HasSuffix(key, n.Name) {
		n.Name = key[len(key)-len(n.Name):] // saves the memory of a copy
	}
	s.note(Change{Kind: ChangeName, namespace: n.Endpoint.Namespace, name: n.Endpoint.Name, within: n.Name})
	put(s, s.names, &s.write.name, key, n)
}

func (s *State) putPolicy(p Policy) {
	s.notePolicy(p.Policy.Ref)
	setMember(s.policiesWithRefs, policyKey(p.Policy.Ref), p.RefersTo(anyPeer))
	put(s, s.policies, &s.write.policy, policyKey(p.Policy.Ref), p)
}

func (s *State) notePolicy(r policy.Ref) {
	s.note(Change{Kind: ChangePolicy, policyKind: r.Kind, namespace: r.Namespace, name: r.Name})
}
