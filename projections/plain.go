package projections

import (
	"encoding/binary"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Plain describes a BPF map whose rows follow directly from the View, and are written to
// the kernel as they are. Everything else uses this description: loading, pins, order of
// writes, repair, digests, status, metrics, capacity checks, `varve bpf`, --at, diffs and
// provenance.
//
// K and V are the map's types in package abi. The map is a hash or a trie of prefixes.
type Plain[K, V comparable] struct {
	// Name is the map's name everywhere: in C, on the command line, in metrics and settings.
	Name string
	// Title says in a few words what the map holds.
	Title string
	// Order says when the rows are written: maps with a lower order first. Rows are removed
	// in the opposite order. So a row may refer to rows of maps with a lower order, because
	// they are added earlier and removed later. The maps of endpoints, addresses and policy
	// come between order 0 and 1.
	Order int
	// Follows lists the kinds of objects from which rows are made. Changes of other kinds
	// are ignored.
	Follows []fsm.ChangeKind
	// Each returns the rows of one object, which c names; none if the View does not have
	// it. Two objects must not have rows with the same key. node is the node whose map it
	// is.
	Each func(v fsm.View, node string, c fsm.Change) []Row[K, V]
	// All returns all rows. Use it instead of Each if a row depends on several objects. It
	// is called at each change of an object that it follows, and costs as much as the whole
	// map.
	All func(v fsm.View, node string) []Row[K, V]
	// AllFlows says that flows remember what they found in this map. So after a change,
	// every flow is judged again. Order must then be at least 1, so that removed rows are
	// gone before that.
	AllFlows bool
	// Key and Value say how people read a row. Two different keys must have different
	// texts.
	Key   []Column[K]
	Value []Column[V]
}

// Column is a part of a row as people read it. Name is one or two words in lower case. Text
// may get an empty View, in which it finds no names.
type Column[T any] struct {
	Name string
	Text func(v fsm.View, part T) string
}

// PlainMap is a Plain with its types removed: keys and values are strings with the bytes
// that the kernel stores.
type PlainMap struct {
	Map[string, string]
	order, index       int
	allFlows           bool
	keySize, valueSize int
	follows            []fsm.ChangeKind
	each               func(v fsm.View, node string, c fsm.Change) []Row[string, string]
	all                func(v fsm.View, node string) []Row[string, string]
	keys, values       []Column[string]
}

// plainMaps lists every Plain, sorted by the names of their files.
var plainMaps []*PlainMap

// PlainMaps returns the maps that were added with AddMap. Tables.Plain and Delta.Plain have
// the same order.
func PlainMaps() []*PlainMap { return plainMaps }

// AddMap adds a map to those of every node. Call it only when a package's variables are
// initialized. It panics if the description is contradictory.
func AddMap[K, V comparable](p Plain[K, V]) *PlainMap {
	m := &PlainMap{
		Map: Map[string, string]{
			codec:   newCodec(p.Name, appendBytes, appendBytes, func(a, b string) bool { return a < b }),
			command: p.Name, title: p.Title,
		},
		order: p.Order, index: len(plainMaps), allFlows: p.AllFlows, follows: p.Follows,
		keySize: sizeOf[K](p.Name), valueSize: sizeOf[V](p.Name),
		keys: inBytes(p.Key), values: inBytes(p.Value),
	}
	m.table = func(t *Tables) *Table[string, string] {
		if m.index < len(t.Plain) {
			return &t.Plain[m.index]
		}
		return new(Table[string, string]) // t was not made for a node's maps
	}
	m.text = func(l *Legend, row *Row[string, string]) RowText {
		return RowText{Key: m.KeyText(l.View, row.Key), Value: m.ValueText(l.View, row.Value), Cause: row.Cause}
	}
	if (p.Each == nil) == (p.All == nil) || len(p.Follows) == 0 || len(p.Key) == 0 {
		panic("map " + p.Name + ": give either Each or All, and also Follows and Key")
	}
	if p.Each != nil {
		m.each = func(v fsm.View, node string, c fsm.Change) []Row[string, string] {
			return rowsInBytes(p.Each(v, node, c))
		}
	} else {
		m.all = func(v fsm.View, node string) []Row[string, string] { return rowsInBytes(p.All(v, node)) }
	}
	if p.AllFlows && p.Order < 1 {
		panic("map " + p.Name + ": AllFlows needs an Order of at least 1")
	}
	plainMaps = append(plainMaps, m)
	allMaps = append(allMaps, m)
	return m
}

func appendBytes(b []byte, s string) []byte { return append(b, s...) }

// sizeOf returns the size of a type of package abi. Such a type must have no hidden
// padding.
func sizeOf[T any](name string) int {
	t := reflect.TypeFor[T]()
	if n := binary.Size(*new(T)); n > 0 && uintptr(n) == t.Size() {
		return n
	}
	panic(fmt.Sprintf("map %s: %s must have a fixed size and write out its padding", name, t))
}

func bytesOf[T any](x T) string {
	b, err := binary.Append(nil, le, x)
	if err != nil {
		panic(err) // cannot happen: sizeOf has checked the type
	}
	return string(b)
}

func rowsInBytes[K, V comparable](rows []Row[K, V]) []Row[string, string] {
	out := make([]Row[string, string], len(rows))
	for i, r := range rows {
		out[i] = Row[string, string]{bytesOf(r.Key), bytesOf(r.Value), r.Cause}
	}
	return out
}

func inBytes[T any](columns []Column[T]) []Column[string] {
	out := make([]Column[string], len(columns))
	for i, c := range columns {
		out[i] = Column[string]{c.Name, func(v fsm.View, b string) string {
			var x T
			if _, err := binary.Decode([]byte(b), le, &x); err != nil {
				return err.Error() // the bytes have another layout
			}
			return c.Text(v, x)
		}}
	}
	return out
}

// Order says when the map is written; see Plain.
func (m *PlainMap) Order() int { return m.order }

// AllFlows reports whether every flow is judged again after a change; see Plain.
func (m *PlainMap) AllFlows() bool { return m.allFlows }

// Sizes returns the lengths of keys and values, in bytes.
func (m *PlainMap) Sizes() (key, value int) { return m.keySize, m.valueSize }

// KeyText returns a row's key as people read it.
func (m *PlainMap) KeyText(v fsm.View, key string) string {
	cells := make([]string, len(m.keys))
	for i, c := range m.keys {
		cells[i] = c.Text(v, key)
	}
	return strings.Join(cells, " ")
}

// ValueText returns a row's value as people read it: "node b, address 192.0.2.2".
func (m *PlainMap) ValueText(v fsm.View, value string) string {
	var parts []string
	for _, c := range m.values {
		if text := c.Text(v, value); text != "" {
			parts = append(parts, c.Name+" "+text)
		}
	}
	return strings.Join(parts, ", ")
}

// Keys and Values return the columns of a row as people read it.
func (m *PlainMap) Keys() []Column[string]   { return m.keys }
func (m *PlainMap) Values() []Column[string] { return m.values }

// batchRows limits the rows that a start has in memory beside its tables.
const batchRows = 16384

// batches yields all rows for a View. A batch is valid until the next one.
func (m *PlainMap) batches(v fsm.View, node string) iter.Seq[[]Row[string, string]] {
	return func(yield func([]Row[string, string]) bool) {
		if m.all != nil {
			yield(m.all(v, node))
			return
		}
		var rows []Row[string, string]
		for _, kind := range m.follows {
			for c := range v.Rows(kind) {
				rows = append(rows, m.each(v, node, c)...)
				if len(rows) < batchRows {
					continue
				}
				if !yield(rows) {
					return
				}
				rows = rows[:0]
			}
		}
		yield(rows)
	}
}

// rows returns all rows for a View.
func (m *PlainMap) rows(v fsm.View, node string) (all []Row[string, string]) {
	for rows := range m.batches(v, node) {
		all = append(all, rows...)
	}
	return all
}

// buildPlain builds every plain table from scratch.
func buildPlain(v fsm.View, node string) ([]Table[string, string], error) {
	out := make([]Table[string, string], len(plainMaps))
	for i, m := range plainMaps {
		all := m.rows(v, node)
		rows := make([]*Row[string, string], len(all))
		for j := range all {
			rows[j] = &all[j]
		}
		var err error
		if out[i], err = m.Table(rows); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// plainEditor changes a plain table.
type plainEditor = editor[string, string]

func newPlainEditors(v fsm.View, node string) ([]*plainEditor, error) {
	out := make([]*plainEditor, len(plainMaps))
	for i, m := range plainMaps {
		out[i] = newEditor(&m.codec)
		for rows := range m.batches(v, node) {
			if err := addPlain(m, out[i], rows); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

// addPlain adds rows. The table must not have their keys.
func addPlain(m *PlainMap, e *plainEditor, rows []Row[string, string]) error {
	before := e.tree.Len()
	e.setAll(rows, slabRows)
	if e.tree.Len() != before+len(rows) {
		return fmt.Errorf("table %s: %w", m.name, ErrDuplicateKey)
	}
	return nil
}

// followPlain updates a table from one View to a later one.
func followPlain(m *PlainMap, e *plainEditor, node string, was, is fsm.View, changes []fsm.Change) error {
	touched := make(map[fsm.Change]struct{})
	var gone []string
	var rows []Row[string, string]
	for _, c := range changes {
		c.Revision = 0
		if _, seen := touched[c]; seen || !slices.Contains(m.follows, c.Kind) {
			continue
		}
		touched[c] = struct{}{}
		if m.each != nil {
			for _, r := range m.each(was, node, c) {
				gone = append(gone, r.Key)
			}
			rows = append(rows, m.each(is, node, c)...)
		}
	}
	if m.all != nil && len(touched) > 0 {
		rows = m.all(is, node)
		e.tree.Scan(func(x entry[string, string]) bool { gone = append(gone, x.key); return true })
	}
	// First remove all old rows, so that a key is free if another object takes it. A row
	// that is removed and added again unchanged does not count as a change: see freeze.
	for _, k := range gone {
		e.remove(k)
	}
	return addPlain(m, e, rows)
}
