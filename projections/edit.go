package projections

import (
	"slices"

	"github.com/tidwall/btree"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log"
)

// Changes are the rows of one table that differ between two Tables, each list sorted by
// key. Rows that differ only in their cause are not listed.
type Changes[K, V comparable] struct {
	Added   []*Row[K, V]
	Changed []*Row[K, V] // with their new value
	Removed []*Row[K, V] // with their old value
}

// Len is the number of rows.
func (c *Changes[K, V]) Len() int { return len(c.Added) + len(c.Changed) + len(c.Removed) }

// Delta has the changes from one Tables to the next.
type Delta struct {
	// From is the Tables to which the changes apply; compare its address. Nil: there is
	// none. Then the lists are empty, and the Tables must be compared as a whole.
	From *Tables

	Endpoints Changes[EndpointKey, abi.EndpointValue]
	IPCache   Changes[Prefix, abi.IPCacheValue]
	Classes   Changes[abi.ClassKey, abi.ClassValue]
	Policy    Changes[abi.PolicyKey, abi.PolicyValue]
	Plain     []Changes[string, string] // by PlainMaps
	Questions Changes[QuestionKey, NameSet]
	Requests  Changes[RequestKey, RequestRules]
	Learned   Changes[LearnedKey, NameSet]
}

// Len is the number of changed rows, in all tables that BPF maps hold.
func (d *Delta) Len() int {
	n := d.Endpoints.Len() + d.IPCache.Len() + d.Classes.Len() + d.Policy.Len()
	for i := range d.Plain {
		n += d.Plain[i].Len()
	}
	return n
}

// editor changes a table. A change of k rows costs O(k log n), and freeze costs O(1) and
// the sorting of the changes.
type editor[K, V comparable] struct {
	codec   *codec[K, V]
	tree    *btree.BTreeG[entry[K, V]]
	digest  log.Digest
	edits   []edit[K, V] // since the last freeze, in the order of time
	frozen  bool         // freeze was called at least once; edits are recorded only after that
	scratch []byte
}

// edit is a row before and after one change; nil if it did not exist.
type edit[K, V comparable] struct {
	key     K
	was, is *Row[K, V]
}

func newEditor[K, V comparable](c *codec[K, V]) *editor[K, V] {
	return &editor[K, V]{codec: c, tree: newBTree[K, V](c.less)}
}

func (e *editor[K, V]) get(k K) (*Row[K, V], bool) {
	found, ok := e.tree.Get(entry[K, V]{key: k})
	if !ok {
		return nil, false
	}
	return found.row, true
}

// set adds a row, or replaces the one with the same key.
func (e *editor[K, V]) set(k K, v V, cause Cause) {
	e.put(&Row[K, V]{k, v, cause}, nil)
}

// slabRows is how many rows that are added together may share one allocation, if they are usually
// removed together, too. If one stays, it keeps the memory of all of them.
const slabRows = 16

// setAll calls set for many rows. It sorts the slice. slab is how many rows share one allocation.
func (e *editor[K, V]) setAll(rows []Row[K, V], slab int) {
	slices.SortFunc(rows, func(a, b Row[K, V]) int { return e.codec.compare(a.Key, b.Key) })
	var hint btree.PathHint
	for part := range slices.Chunk(rows, slab) {
		slab := slices.Clone(part)
		for i := range slab {
			e.put(&slab[i], &hint)
		}
	}
}

func (e *editor[K, V]) put(r *Row[K, V], hint *btree.PathHint) {
	e.digest.Add(e.hash(r))
	old, replaced := e.tree.SetHint(entry[K, V]{r.Key, r}, hint)
	if replaced {
		e.digest.Remove(e.hash(old.row))
	}
	e.note(edit[K, V]{r.Key, old.row, r})
}

// hash returns what a row adds to the digest. Rows do not keep it: most never change, and a large
// cluster has hundreds of thousands.
func (e *editor[K, V]) hash(r *Row[K, V]) log.Hash { return e.codec.hash(&e.scratch, r.Key, r.Value) }

func (e *editor[K, V]) note(x edit[K, V]) {
	if e.frozen {
		e.edits = append(e.edits, x)
	}
}

// setCause changes the cause of a row, if the row exists.
func (e *editor[K, V]) setCause(k K, cause Cause) {
	old, ok := e.tree.Get(entry[K, V]{key: k})
	if !ok || sameCause(old.row.Cause, cause) {
		return
	}
	r := &Row[K, V]{k, old.row.Value, cause}
	e.tree.Set(entry[K, V]{k, r})
	e.note(edit[K, V]{k, old.row, r})
}

// remove deletes a row, if it exists, and returns it.
func (e *editor[K, V]) remove(k K) (*Row[K, V], bool) {
	old, ok := e.tree.Delete(entry[K, V]{key: k})
	if !ok {
		return nil, false
	}
	e.digest.Remove(e.hash(old.row))
	e.note(edit[K, V]{key: k, was: old.row})
	return old.row, true
}

// rowsWhile returns the rows from the key from on, as long as in returns true for their keys.
func (e *editor[K, V]) rowsWhile(from K, in func(K) bool) []*Row[K, V] {
	var out []*Row[K, V]
	e.tree.Ascend(entry[K, V]{key: from}, func(x entry[K, V]) bool {
		if !in(x.key) {
			return false
		}
		out = append(out, x.row)
		return true
	})
	return out
}

// removeWhile deletes the rows of rowsWhile, and returns them.
func (e *editor[K, V]) removeWhile(from K, in func(K) bool) []*Row[K, V] {
	rows := e.rowsWhile(from, in)
	var hint btree.PathHint
	for _, r := range slices.Backward(rows) {
		e.tree.DeleteHint(entry[K, V]{key: r.Key}, &hint)
	}
	for _, r := range rows {
		e.digest.Remove(e.hash(r))
		e.note(edit[K, V]{key: r.Key, was: r})
	}
	return rows
}

// freeze returns the present table and the changes since the last freeze. The first time it returns
// no changes.
func (e *editor[K, V]) freeze() (Table[K, V], Changes[K, V]) {
	var c Changes[K, V]
	slices.SortStableFunc(e.edits, func(a, b edit[K, V]) int { return e.codec.compare(a.key, b.key) })
	for i := 0; i < len(e.edits); {
		x := e.edits[i]
		for i++; i < len(e.edits) && e.edits[i].key == x.key; i++ {
			x.is = e.edits[i].is
		}
		switch {
		case x.is == nil && x.was == nil:
		case x.was == nil:
			c.Added = append(c.Added, x.is)
		case x.is == nil:
			c.Removed = append(c.Removed, x.was)
		case x.was.Value != x.is.Value:
			c.Changed = append(c.Changed, x.is)
		}
	}
	e.edits, e.frozen = e.recycled(), true
	return Table[K, V]{tree: e.tree.Copy(), digest: e.digest.Sum()}, c
}

// keptEdits limits the memory for edits that is kept between two freezes.
const keptEdits = 4096

// recycled returns an empty list that reuses the memory of edits, unless it is too large.
func (e *editor[K, V]) recycled() []edit[K, V] {
	if cap(e.edits) > keptEdits {
		return nil
	}
	clear(e.edits) // so that the old rows can be freed
	return e.edits[:0]
}
