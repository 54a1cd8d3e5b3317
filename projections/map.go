package projections

import (
	"math/bits"
	"slices"
	"sort"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// A Map describes a BPF map that holds one table of Tables: its names, how its rows become
// bytes and text, and where they are. Everything else uses this description: digests, sizes,
// capacity checks, metrics, repair, the code that writes to the kernel, `varve bpf`, --at, diffs
// and provenance. Each Map has its own file, map_*.go, and is listed in described.
type Map[K, V comparable] struct {
	codec[K, V]
	command string // name on the command line
	title   string // what the map holds, in a few words
	table   func(*Tables) *Table[K, V]
	compute func(fsm.View, *Tables) (Table[K, V], error) // instead of table, if the map is not in Tables
	text    func(*Legend, *Row[K, V]) RowText
	// byEndpoint says that the text of each key begins with the name of an endpoint.
	byEndpoint bool
	// get finds the row for a key that a user gives. If get is nil, the key is compared with the text of each row.
	get func(*Tables, string) (*Row[K, V], bool)
	// Rows with short keys are in a second BPF map, a trie. They sort before the others.
	// Empty means that there is no second map.
	trie  string
	short func(K) bool
}

// RowText is a row as people read it.
type RowText struct {
	Key, Value string
	Cause      Cause
	Also       []string // other texts by which the row can be found
}

// allMaps lists every Map, in the order in which people see them.
var allMaps = []interface {
	summary(*Tables) Summary
	count(*Tables, Need)
	countNew(t, other *Tables, need Need)
}{&EndpointMap, &IPCacheMap, &ClassMap, &PolicyMap}

// Name is the map's name in the kernel, in metrics and in settings.
func (m *Map[K, V]) Name() string { return m.name }

// Command is the map's name on the command line.
func (m *Map[K, V]) Command() string { return m.command }

// Title says in a few words what the map holds.
func (m *Map[K, V]) Title() string { return m.title }

// In returns the map's table. The map must be in Tables.
func (m *Map[K, V]) In(t *Tables) *Table[K, V] { return m.table(t) }

// Rows returns the map's table, also if it is not in Tables. v is the View from which t was
// made.
func (m *Map[K, V]) Rows(v fsm.View, t *Tables) (Table[K, V], error) {
	if m.compute != nil {
		return m.compute(v, t)
	}
	return *m.table(t), nil
}

// Text returns a row as people read it.
func (m *Map[K, V]) Text(l *Legend, row *Row[K, V]) RowText { return m.text(l, row) }

// Find returns the row of a table for a key as people write it.
func (m *Map[K, V]) Find(l *Legend, t *Table[K, V], key string) (RowText, bool) {
	if m.get != nil {
		row, ok := m.get(l.Tables, key)
		if !ok {
			return RowText{}, false
		}
		return m.text(l, row), true
	}
	if name, _, _ := strings.Cut(key, " "); m.byEndpoint && !strings.Contains(name, "/") && strings.Trim(name, "0123456789") != "" {
		key = policy.DefaultName + "/" + key
	}
	for row := range t.All() {
		r := m.text(l, row)
		if slices.ContainsFunc(append(r.Also, r.Key), func(text string) bool { return strings.EqualFold(strings.Join(strings.Fields(text), " "), key) }) {
			return r, true
		}
	}
	return RowText{}, false
}

// Table makes a table from rows in any order. The error is ErrDuplicateKey if two have the
// same key.
func (m *Map[K, V]) Table(rows []*Row[K, V]) (Table[K, V], error) { return newTable(&m.codec, rows) }

// Summary has the size and the digest of a table.
type Summary struct {
	Map    string
	Rows   int
	Digest log.Hash
}

// Summaries returns the summaries of all tables that BPF maps hold.
func (t *Tables) Summaries() []Summary {
	out := make([]Summary, len(allMaps))
	for i, m := range allMaps {
		out[i] = m.summary(t)
	}
	return out
}

// Digest is the digest of all tables that BPF maps hold. Each row's hash includes the
// table's name, so equal digests mean equal tables.
func (t *Tables) Digest() log.Hash {
	var d log.Digest
	for _, m := range allMaps {
		d.Add(m.summary(t).Digest)
	}
	return d.Sum()
}

func (m *Map[K, V]) summary(t *Tables) Summary {
	table := m.table(t)
	return Summary{m.name, table.Len(), table.Digest()}
}

// Need says how many rows each map of a node must hold at the same time, by the name of the
// map.
type Need map[string]int

// Need returns the number of rows that t itself needs. It is cheap.
func (t *Tables) Need() Need {
	need := Need{}
	for _, m := range allMaps {
		m.count(t, need)
	}
	return need
}

func (m *Map[K, V]) count(t *Tables, need Need) {
	table, short := m.table(t), 0
	if m.trie != "" {
		short = sort.Search(table.Len(), func(i int) bool { e, _ := table.tree.GetAt(i); return !m.short(e.key) })
		need[m.trie] = short
	}
	need[m.name] = table.Len() - short
}

// countNew adds the rows of other whose keys are not in t.
func (m *Map[K, V]) countNew(t, other *Tables, need Need) {
	have := m.table(t)
	for row := range m.table(other).All() {
		switch _, ok := have.Get(row.Key); {
		case ok:
		case m.trie != "" && m.short(row.Key):
			need[m.trie]++
		default:
			need[m.name]++
		}
	}
}

// In the bytes of keys, numbers are little-endian, so the lowest byte comes first.

func lessLE32(a, b uint32) bool { return bits.ReverseBytes32(a) < bits.ReverseBytes32(b) }

func lessLE64(a, b uint64) bool { return bits.ReverseBytes64(a) < bits.ReverseBytes64(b) }
