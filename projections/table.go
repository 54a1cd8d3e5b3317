package projections

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/tidwall/btree"

	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/log"
)

// Errors of this package.
var (
	// ErrDuplicateKey: two rows of a table have the same key.
	ErrDuplicateKey = errors.New("two rows have one key")
	// ErrCollision: two different contents have the same 64-bit id. No tables are built,
	// because each of the two could be taken for the other.
	ErrCollision = errors.New("two contents have one id")
	// ErrUnknownNode: the View does not have the node, or the node has left.
	ErrUnknownNode = errors.New("no such node")
	// ErrUnknownIdentity: the View does not have the identity of an endpoint.
	ErrUnknownIdentity = errors.New("no such identity")
	// ErrUnknownEndpoint: there is no endpoint with this name or id.
	ErrUnknownEndpoint = errors.New("no such endpoint")
)

// codec says how the rows of a table become bytes, for their order and their hashes.
type codec[K, V comparable] struct {
	name  string
	key   func([]byte, K) []byte
	value func([]byte, V) []byte
	less  func(a, b K) bool // the order of the keys' bytes
	// newTree makes an empty tree. As a method, it would show the type of the B-tree: see [tree].
	newTree func() tree[K, V]
}

func newCodec[K, V comparable](name string, key func([]byte, K) []byte, value func([]byte, V) []byte, less func(a, b K) bool) codec[K, V] {
	return codec[K, V]{name, key, value, less, func() tree[K, V] { return newBTree[K, V](less) }}
}

// Keys and values are encoded as on a little-endian machine, on every architecture. So digests agree between
// architectures.
var (
	le = binary.LittleEndian
	be = binary.BigEndian
)

func (c *codec[K, V]) compare(a, b K) int {
	switch {
	case c.less(a, b):
		return -1
	case c.less(b, a):
		return 1
	}
	return 0
}

// hash returns what a row adds to the digest. It overwrites scratch, which saves an
// allocation for each row.
func (c *codec[K, V]) hash(scratch *[]byte, key K, value V) log.Hash {
	b := c.key((*scratch)[:0], key)
	n := len(b)
	b = c.value(b, value)
	*scratch = b
	return log.RowHash(c.name, b[:n], b[n:])
}

// entry has a copy of the key beside the pointer, which makes searches faster. The row never
// changes.
type entry[K, V comparable] struct {
	key K
	row *Row[K, V]
}

// tree is what a Table needs of a B-tree.
//
// No exported type may lead to the type of the B-tree, by its fields or the signatures of its methods, exported or
// not. Nor may a method of an exported generic type use it. The compiler would compile all methods of all trees
// again in each package that imports this one (ADR 60).
type tree[K, V comparable] interface {
	Len() int
	Get(key entry[K, V]) (entry[K, V], bool)
	GetAt(index int) (entry[K, V], bool)
	Scan(yield func(entry[K, V]) bool)
	Load(last entry[K, V]) (old entry[K, V], replaced bool)
}

// treeDegree makes tree nodes of at most 15 rows. A change copies the nodes on its path,
// and most changes touch a few rows that are far apart.
const treeDegree = 8

func newBTree[K, V comparable](less func(a, b K) bool) *btree.BTreeG[entry[K, V]] {
	return btree.NewBTreeGOptions(func(a, b entry[K, V]) bool { return less(a.key, b.key) },
		btree.Options{NoLocks: true, Degree: treeDegree})
}

// Table is an immutable set of rows, sorted by the bytes of their keys. The zero Table is
// empty. It is safe for concurrent use. Successive versions of a table share everything
// that has not changed.
type Table[K, V comparable] struct {
	tree   tree[K, V] // nil: empty
	digest log.Hash
}

// Len is the number of rows.
func (t *Table[K, V]) Len() int {
	if t.tree == nil {
		return 0
	}
	return t.tree.Len()
}

// All yields the rows in order. They are shared: do not change them.
func (t *Table[K, V]) All() iter.Seq[*Row[K, V]] {
	return func(yield func(*Row[K, V]) bool) {
		if t.tree != nil {
			rows := 0
			t.tree.Scan(func(e entry[K, V]) bool {
				rows++
				return yield(e.row)
			})
			rowvisits.Add(rows)
		}
	}
}

// Get finds the row with a key.
func (t *Table[K, V]) Get(k K) (*Row[K, V], bool) {
	if t.tree == nil {
		return nil, false
	}
	e, ok := t.tree.Get(entry[K, V]{key: k})
	if !ok {
		return nil, false
	}
	return e.row, true
}

// Digest is the digest of all rows, without their causes. It is zero for an empty table.
func (t *Table[K, V]) Digest() log.Hash { return t.digest }

// newTable makes a table from rows in any order.
func newTable[K, V comparable](c *codec[K, V], rows []*Row[K, V]) (Table[K, V], error) {
	entries := make([]entry[K, V], len(rows))
	var scratch []byte
	for i, r := range rows {
		entries[i] = entry[K, V]{r.Key, r}
	}
	slices.SortFunc(entries, func(a, b entry[K, V]) int { return c.compare(a.key, b.key) })
	t := Table[K, V]{tree: c.newTree()}
	var digest log.Digest
	for _, e := range entries {
		if _, dup := t.tree.Load(e); dup {
			return Table[K, V]{}, fmt.Errorf("table %s, key %+v: %w", c.name, e.key, ErrDuplicateKey)
		}
		digest.Add(c.hash(&scratch, e.key, e.row.Value))
	}
	t.digest = digest.Sum()
	return t, nil
}

// DiffTable calls fn for each row that differs between two tables: first for the rows of
// the later table, in its order, then for the removed ones. Either table may be nil.
func DiffTable[K, V comparable](was, is *Table[K, V], fn func(was, is *Row[K, V]) error) error {
	for row := range is.All() {
		old, ok := was.Get(row.Key)
		if ok && old.Value == row.Value {
			continue
		}
		if err := fn(old, row); err != nil {
			return err
		}
	}
	for row := range was.All() {
		if _, ok := is.Get(row.Key); !ok {
			if err := fn(row, nil); err != nil {
				return err
			}
		}
	}
	return nil
}
