package fsm

import (
	"bytes"
	"cmp"
	"hash"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Owner says where the rows of a [Table] come from.
type Owner string

// The owners of tables.
const (
	// OwnerApplied is for objects that people apply, directly or through Kubernetes.
	OwnerApplied Owner = "applied"
	// OwnerReported is for facts that a node, an orchestrator or the leader states.
	OwnerReported Owner = "reported"
	// OwnerDerived is for rows that no event names. Apply computes them from other rows.
	OwnerDerived Owner = "derived"
	// OwnerCredential is for tokens and certificates.
	OwnerCredential Owner = "credential"
	// OwnerNote is for the positions of notes, which change nothing.
	OwnerNote Owner = "note"
	// OwnerBookkeeping is for what the log needs to apply each event once and in order. Nearly every event changes it.
	OwnerBookkeeping Owner = "bookkeeping"
)

// Table describes one kind of rows of the state. Digests, snapshots and the difference between two Views follow from
// these descriptions (ADR 90). Never write to one.
type Table struct {
	Name  string // in the plural: "services"
	Kind  string // of one row: "service"
	Owner Owner
	// Events are the kinds of events that are about its rows. Each kind belongs to one table, although an event may
	// change others too.
	Events []log.Kind
	// Undoable are the Events that a revert can undo. If the table has objects, the default is all of them.
	Undoable []log.Kind

	objects objects // zero if people apply nothing of its rows
	// signedAs is the one of TableNames whose hash covers the rows; "" if another Table stores them.
	signedAs string
	// A function is nil if the table has nothing to do in that step. count and diff are never nil.
	create      func(*tables)
	freeze      func(*tables) // replaces the rows by a copy
	newWriter   func(*writers)
	hashPending func(*State)
	sum         func(*tables) (h log.Hash, exists bool) // for a row that tables.rows does not cover
	hash        func(*tables, hash.Hash)
	records     func(*tables, func(*eventpb.SnapshotRecord))
	count       func(*tables) (own, remote int)
	size        func(*tables) int // nil: count is as fast
	diff        func(was, is *tables, yield func(was, is *Row) bool)
}

// Tables returns all tables of the state, in the order in which a snapshot has them.
func Tables() []*Table { return slices.Clone(tableList) }

// Count returns how many rows the table has about this cluster, and how many about others.
func (t *Table) Count(v View) (own, remote int) { return t.count(v.tables()) }

// Len returns the sum of [Table.Count], without reading a large table.
func (t *Table) Len(v View) int {
	if t.size != nil {
		return t.size(v.tables())
	}
	own, remote := t.Count(v)
	return own + remote
}

// HasObjects reports whether [View.Objects] has objects of the table.
func (t *Table) HasObjects() bool { return t.objects.all != nil }

func (t Table) withDefaults() *Table {
	if t.HasObjects() && t.Undoable == nil {
		t.Undoable = t.Events
	}
	return &t
}

// Row is a row of any [Table], for people. It has no secrets, and no hashes of secrets.
type Row struct {
	Name string // unique in its table
	// Stream has the events that are about the row; "" if there is none.
	Stream string
	// Revision is that of the last change that the row remembers; 0 if it remembers none.
	Revision log.Revision
	// Remote says that another cluster has reported the row.
	Remote bool

	text    func(formatTime) string
	message func() proto.Message
}

// formatTime writes nanoseconds since the Unix epoch for people. A pure package cannot import package time.
type formatTime = func(unixNS int64) string

// Text sums the row up in one line, which is empty only for nil.
func (r *Row) Text(formatTime func(unixNS int64) string) string {
	if r == nil {
		return ""
	}
	return r.text(formatTime)
}

// Message returns the row's fields, mostly as a snapshot has them. Never write to it.
func (r *Row) Message() proto.Message { return r.message() }

// manyRows describes a table whose rows have the type T, and are sorted by keys of the type K.
type manyRows[K cmp.Ordered, T any] struct {
	in     func(*tables) *table[K, T]
	degree int // of the tree

	// writer is nil if another Table stores the rows. Then the fields up to record are not set either.
	writer     func(*writers) *tableWriter[K, T]
	cached     bool   // events often read the rows
	digestName string // never change it
	canon      func([]byte, *T) []byte
	record     func(*tables, *T) *eventpb.SnapshotRecord // nil if the records of another table have the rows

	row    func(*T) Row // with the exported fields, except Remote
	text   func(*T, formatTime) string
	remote func(*T) bool // nil: no row is
	// message is nil if people may see the row's record.
	message func(*T) proto.Message
	// same reports whether two rows with different hashes are the same for this Table; nil: never.
	same func(a, b *T) bool
}

// withRows completes a table. It keeps the functions that are set already.
func withRows[K cmp.Ordered, T any](t Table, d manyRows[K, T]) *Table {
	if d.writer != nil {
		t.create = func(x *tables) { *d.in(x) = newTable[K, T](d.degree) }
		t.freeze = func(x *tables) { *d.in(x) = clone(*d.in(x)) }
		t.hashPending = func(s *State) { hashPending(s, d.writer(&s.write)) }
		t.newWriter = func(all *writers) {
			w := d.writer(all)
			w.name, w.canon = d.digestName, d.canon
			if d.cached {
				w.cells = map[K]*cell[K, T]{}
			}
		}
		if t.hash == nil {
			t.hash = func(x *tables, h hash.Hash) { writeHashes(h, *d.in(x)) }
		}
	}
	if d.record != nil {
		t.records = func(x *tables, write func(*eventpb.SnapshotRecord)) {
			for row := range all(*d.in(x)) {
				write(d.record(x, row))
			}
		}
	}
	if t.diff == nil {
		t.count, t.diff = d.count, d.diff
		t.size = func(x *tables) int { return tree(*d.in(x)).Len() }
	}
	return t.withDefaults()
}

func (d *manyRows[K, T]) count(t *tables) (own, remote int) {
	if d.remote != nil {
		for row := range all(*d.in(t)) {
			if d.remote(row) {
				remote++
			}
		}
	}
	return tree(*d.in(t)).Len() - remote, remote
}

func (d *manyRows[K, T]) diff(was, is *tables, yield func(was, is *Row) bool) {
	rowvisits.Add(tree(*d.in(is)).Len())
	a, b := tree(*d.in(was)).Iter(), tree(*d.in(is)).Iter()
	for moreA, moreB, goOn := a.First(), b.First(), true; goOn && (moreA || moreB); {
		moreOfBoth := moreA && moreB
		switch {
		case moreOfBoth && (a.Value() == b.Value() || a.Key() == b.Key()):
			x, y := a.Value(), b.Value()
			mayDiffer := x != y && x.hash != y.hash
			if mayDiffer && (d.same == nil || !d.same(&x.row, &y.row)) {
				goOn = yield(d.describe(was, &x.row), d.describe(is, &y.row))
			}
			moreA, moreB = a.Next(), b.Next()
		case !moreB || (moreA && a.Key() < b.Key()):
			goOn, moreA = yield(d.describe(was, &a.Value().row), nil), a.Next()
		default:
			goOn, moreB = yield(nil, d.describe(is, &b.Value().row)), b.Next()
		}
	}
}

func (d *manyRows[K, T]) describe(t *tables, x *T) *Row {
	r := d.row(x)
	r.Remote = d.remote != nil && d.remote(x)
	r.text = func(f formatTime) string { return d.text(x, f) }
	r.message = func() proto.Message {
		if d.message != nil {
			return d.message(x)
		}
		record := d.record(t, x).ProtoReflect()
		return record.Get(record.WhichOneof(record.Descriptor().Oneofs().Get(0))).Message().Interface()
	}
	return &r
}

// oneRow describes a table that has at most one row.
type oneRow struct {
	// digestName is "" if the row sums up rows that are in the digest already. Never change it.
	digestName string
	canon      func(*tables) []byte // nil if the row does not exist
	row        func(*tables) Row
	text       func(*tables) string
	message    func(*tables) proto.Message
}

// withOneRow completes a table.
func withOneRow(t Table, d oneRow) *Table {
	if d.digestName != "" {
		t.hash = func(x *tables, h hash.Hash) { h.Write(d.canon(x)) }
		t.sum = func(x *tables) (log.Hash, bool) {
			if b := d.canon(x); b != nil {
				return log.RowHash(d.digestName, nil, b), true
			}
			return log.Hash{}, false
		}
	}
	t.count = func(x *tables) (own, remote int) { return min(len(d.canon(x)), 1), 0 }
	t.diff = func(was, is *tables, yield func(was, is *Row) bool) {
		if bytes.Equal(d.canon(was), d.canon(is)) {
			return
		}
		a, b := d.describe(was), d.describe(is)
		if a == nil || b == nil || a.Name == b.Name {
			yield(a, b)
		} else if yield(a, nil) {
			yield(nil, b)
		}
	}
	return t.withDefaults()
}

func (d *oneRow) describe(t *tables) *Row {
	if d.canon(t) == nil {
		return nil
	}
	r := d.row(t)
	r.text = func(formatTime) string { return d.text(t) }
	r.message = func() proto.Message { return d.message(t) }
	return &r
}

// index is a map that follows from the rows. It is in no digest and in no snapshot.
type index struct{ create, freeze func(*tables) }

func indexAt[K cmp.Ordered, V any](degree int, in func(*tables) *sorted[K, V]) index {
	return index{
		create: func(t *tables) { *in(t) = newSorted[K, V](degree) },
		freeze: func(t *tables) { *in(t) = clone(*in(t)) },
	}
}
