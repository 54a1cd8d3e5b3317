// Package index keeps what follows from the rows of a table, so that timers and events need not read the table (ADR 152).
package index

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
)

// Index has the rows of one table that match. From one View to the next it looks only at those that have changed. It is safe
// for concurrent use. It reads the whole table for a View that does not follow the last one, such as one of the past.
type Index[T any] struct {
	table *table[T]
	match func(*T) bool

	mu      sync.Mutex
	seen    fsm.Position
	matches []*T // sorted
	lent    bool // a caller may still read matches
}

// key sorts as the rows of a View do.
type key struct {
	kind            int32
	namespace, name string
}

func (a key) compare(b key) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
}

type table[T any] struct {
	kind fsm.ChangeKind
	all  func(fsm.View) iter.Seq[*T]
	key  func(*T) key
	// changed returns the key of a change, and the row, or nil if it is gone.
	changed func(fsm.View, fsm.Change) (key, *T)
}

var services = table[fsm.Service]{
	kind: fsm.ChangeService,
	all:  fsm.View.Services,
	key:  func(x *fsm.Service) key { return key{0, x.Ref.Namespace, x.Ref.Name} },
	changed: func(v fsm.View, c fsm.Change) (key, *fsm.Service) {
		x, _ := v.Service(c.Service())
		return key{0, c.Service().Namespace, c.Service().Name}, x
	},
}

var policies = table[fsm.Policy]{
	kind: fsm.ChangePolicy,
	all:  fsm.View.Policies,
	key:  func(p *fsm.Policy) key { return key{int32(p.Ref.Kind), p.Ref.Namespace, p.Ref.Name} },
	changed: func(v fsm.View, c fsm.Change) (key, *fsm.Policy) {
		ref := c.Policy()
		p, _ := v.Policy(ref)
		return key{int32(ref.Kind), ref.Namespace, ref.Name}, p
	},
}

var endpoints = table[fsm.Endpoint]{
	kind: fsm.ChangeEndpoint,
	all:  fsm.View.AllEndpoints,
	key:  func(e *fsm.Endpoint) key { return key{0, e.Ref.Namespace, e.Ref.Name} },
	changed: func(v fsm.View, c fsm.Change) (key, *fsm.Endpoint) {
		e, _ := v.Endpoint(c.Endpoint())
		return key{0, c.Endpoint().Namespace, c.Endpoint().Name}, e
	},
}

var nodes = table[fsm.Node]{
	kind: fsm.ChangeNode,
	all:  fsm.View.AllNodes,
	key:  func(n *fsm.Node) key { return key{name: n.Name} },
	changed: func(v fsm.View, c fsm.Change) (key, *fsm.Node) {
		n, _ := v.Node(c.Name())
		return key{name: c.Name()}, n
	},
}

// Services returns an Index of services. The result of match may depend only on its argument.
func Services(match func(*fsm.Service) bool) *Index[fsm.Service] {
	return &Index[fsm.Service]{table: &services, match: match}
}

// Policies is [Services] for policies.
func Policies(match func(*fsm.Policy) bool) *Index[fsm.Policy] {
	return &Index[fsm.Policy]{table: &policies, match: match}
}

// Endpoints is [Services] for the endpoints of all clusters.
func Endpoints(match func(*fsm.Endpoint) bool) *Index[fsm.Endpoint] {
	return &Index[fsm.Endpoint]{table: &endpoints, match: match}
}

// Nodes is [Services] for the nodes of this cluster that have not left. The counters in its rows may be old.
func Nodes(match func(*fsm.Node) bool) *Index[fsm.Node] {
	return &Index[fsm.Node]{table: &nodes, match: func(n *fsm.Node) bool { return !n.Left && n.Cluster() == "" && match(n) }}
}

// In returns the matching rows of a view, in its order. Do not change the slice.
func (x *Index[T]) In(view fsm.View) []*T { return x.First(view, math.MaxInt) }

// First returns the first n rows of [Index.In], or all if there are fewer.
func (x *Index[T]) First(view fsm.View, n int) []*T {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.follow(view)
	x.lent, n = true, min(n, len(x.matches))
	rowvisits.Add(n)
	return x.matches[:n:n]
}

// Len returns the number of matching rows.
func (x *Index[T]) Len(view fsm.View) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.follow(view)
	return len(x.matches)
}

func (x *Index[T]) follow(view fsm.View) {
	seen := x.seen
	x.seen = view.Position()
	if view.SameRows(seen, x.table.kind) {
		return
	}
	changes, known := view.ChangesAfter(seen)
	if !known {
		x.matches = nil
		for row := range x.table.all(view) {
			x.set(x.table.key(row), row)
		}
	}
	for _, c := range changes {
		if c.Kind == x.table.kind {
			x.set(x.table.changed(view, c))
		}
	}
}

func (x *Index[T]) set(k key, row *T) {
	i, had := slices.BinarySearchFunc(x.matches, k, func(other *T, k key) int { return x.table.key(other).compare(k) })
	has := row != nil && x.match(row)
	if !had && !has {
		return
	}
	if x.lent {
		x.matches, x.lent = slices.Clone(x.matches), false
	}
	switch {
	case !has:
		x.matches = slices.Delete(x.matches, i, i+1)
	case had:
		x.matches[i] = row
	default:
		x.matches = slices.Insert(x.matches, i, row)
	}
}
