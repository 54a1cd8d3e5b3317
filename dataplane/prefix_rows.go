package dataplane

import (
	"context"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

type prefixTable = projections.Table[prefix, abi.IPCacheValue]

// prefixRows contains all rows of the ipcache, as the kernel has them or should have them. A
// large cluster has hundreds of thousands. Nearly all are the same as in a table that is in
// memory anyway, so only the others are stored.
type prefixRows struct {
	table   *prefixTable                // its rows count without interface numbers
	other   map[prefix]abi.IPCacheValue // rows that the table does not have, or has with another value
	missing map[prefix]struct{}         // rows that only the table has
	lengths [fullLength + 1]int         // number of rows, by the length of the prefix
	sums    *prefixSums                 // nil until somebody asks for them
}

// prefixSums has the sums of all rows' hashes, for the exact map and for the trie. The order
// of the rows does not change a sum.
type prefixSums struct{ exact, trie uint64 }

// of returns the sum to which a row belongs.
func (s *prefixSums) of(p prefix) *uint64 {
	if p.PrefixLen == fullLength {
		return &s.exact
	}
	return &s.trie
}

// hashOf returns the hash of a row. Its seed is random, so nobody can choose wrong rows that
// have the right sum.
func hashOf(p prefix, v abi.IPCacheValue) uint64 { return maphash.Comparable(seed, prefixRow{p, v}) }

// sum returns the sums. The first call reads all rows; from then on, set and remove update them.
func (r *prefixRows) sum() prefixSums {
	if r.sums == nil {
		r.sums = new(prefixSums)
		for p, v := range r.all() {
			*r.sums.of(p) += hashOf(p, v)
		}
	}
	return *r.sums
}

// newPrefixRows returns the rows of a table.
func newPrefixRows(t *prefixTable) *prefixRows {
	r := &prefixRows{table: t, other: make(map[prefix]abi.IPCacheValue), missing: make(map[prefix]struct{})}
	exact := t.Len()
	for row := range t.All() {
		if row.Key.PrefixLen == fullLength {
			break // only single addresses follow
		}
		r.lengths[row.Key.PrefixLen]++
		exact--
	}
	r.lengths[fullLength] = exact
	return r
}

func (r *prefixRows) get(p prefix) (abi.IPCacheValue, bool) {
	if v, ok := r.other[p]; ok {
		return v, true
	}
	if _, ok := r.missing[p]; ok {
		return abi.IPCacheValue{}, false
	}
	return r.inTable(p)
}

func (r *prefixRows) inTable(p prefix) (v abi.IPCacheValue, ok bool) {
	row, ok := r.table.Get(p)
	if ok {
		v = withoutIfindex(row)
	}
	return v, ok
}

// withoutIfindex returns the value of a row in a table, without an interface number.
func withoutIfindex(row *projections.Row[prefix, abi.IPCacheValue]) abi.IPCacheValue {
	v := row.Value
	v.Ifindex = 0
	return v
}

// count returns the number of rows in the exact map and in the trie.
func (r *prefixRows) count() (exact, trie int) {
	for _, n := range r.lengths[:fullLength] {
		trie += n
	}
	return r.lengths[fullLength], trie
}

func (r *prefixRows) set(p prefix, v abi.IPCacheValue) {
	old, had := r.get(p)
	if !had {
		r.lengths[p.PrefixLen]++
	}
	if r.sums != nil {
		*r.sums.of(p) += hashOf(p, v)
		if had {
			*r.sums.of(p) -= hashOf(p, old)
		}
	}
	r.store(p, v, true)
}

func (r *prefixRows) remove(p prefix) {
	old, had := r.get(p)
	if !had {
		return
	}
	r.lengths[p.PrefixLen]--
	if r.sums != nil {
		*r.sums.of(p) -= hashOf(p, old)
	}
	r.store(p, abi.IPCacheValue{}, false)
}

// store notes how a row differs from the table.
func (r *prefixRows) store(p prefix, v abi.IPCacheValue, exists bool) {
	delete(r.other, p)
	delete(r.missing, p)
	switch in, ok := r.inTable(p); {
	case exists && (!ok || in != v):
		r.other[p] = v
	case !exists && ok:
		r.missing[p] = struct{}{}
	}
}

// rebase replaces the table by one that differs only in some rows. The rows themselves stay
// the same.
func (r *prefixRows) rebase(t *prefixTable, differing ...map[prefix]abi.IPCacheValue) {
	type row struct {
		value  abi.IPCacheValue
		exists bool
	}
	rows := make(map[prefix]row)
	for _, m := range differing {
		for p := range m {
			v, ok := r.get(p)
			rows[p] = row{v, ok}
		}
	}
	r.table = t
	for p, x := range rows {
		r.store(p, x.value, x.exists)
	}
}

// all yields every row, in no order.
func (r *prefixRows) all() iter.Seq2[prefix, abi.IPCacheValue] {
	return func(yield func(prefix, abi.IPCacheValue) bool) {
		for p, v := range r.other {
			if !yield(p, v) {
				return
			}
		}
		for row := range r.table.All() {
			_, differs := r.other[row.Key]
			_, gone := r.missing[row.Key]
			if !differs && !gone && !yield(row.Key, withoutIfindex(row)) {
				return
			}
		}
	}
}

// differingPrefixes returns the rows of was that are not in is, and those of is that are not
// in was.
func differingPrefixes(was, is *prefixRows) (gone, fresh map[prefix]abi.IPCacheValue) {
	gone, fresh = make(map[prefix]abi.IPCacheValue), make(map[prefix]abi.IPCacheValue)
	compare := func(p prefix) {
		old, had := was.get(p)
		v, has := is.get(p)
		if had && has && old == v {
			return
		}
		if had {
			gone[p] = old
		}
		if has {
			fresh[p] = v
		}
	}
	for _, r := range []*prefixRows{was, is} {
		for p := range r.other {
			compare(p)
		}
		for p := range r.missing {
			compare(p)
		}
	}
	if was.table != is.table {
		next, stop := iter.Pull(is.table.All())
		defer stop()
		eachDifference(was.table, func() (p prefix, v abi.IPCacheValue, ok bool) {
			row, ok := next()
			if ok {
				p, v = row.Key, withoutIfindex(row)
			}
			return p, v, ok
		}, func(p prefix, _ abi.IPCacheValue, _ bool) { compare(p) })
	}
	return gone, fresh
}

// prefixRow is a row of one of the two maps of the ipcache.
type prefixRow struct {
	key   prefix
	value abi.IPCacheValue
}

// readPrefixes reads both maps, and sorts the rows. about is the expected number of rows.
func readPrefixes(ctx context.Context, m Maps, about int) ([]prefixRow, error) {
	rows := make([]prefixRow, 0, about)
	err := readAll(ctx, m.IPCacheLPM, func() { rows = rows[:0] }, func(keys []prefix, values []abi.IPCacheValue) {
		for i, k := range keys {
			rows = append(rows, prefixRow{k, values[i]})
		}
	})
	if err != nil {
		return nil, err
	}
	ranges := len(rows)
	err = readAll(ctx, m.IPCache, func() { rows = rows[:ranges] }, func(keys []abi.IPCacheKey, values []abi.IPCacheValue) {
		for i, k := range keys {
			rows = append(rows, prefixRow{prefix{PrefixLen: fullLength, Addr: k.Addr}, values[i]})
		}
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(rows, func(a, b prefixRow) int { return comparePrefixes(a.key, b.key) })
	return rows, nil
}

// prefixRowsOf stores sorted rows as their differences from a table.
func prefixRowsOf(rows []prefixRow, like *prefixTable) *prefixRows {
	r := &prefixRows{table: like, other: make(map[prefix]abi.IPCacheValue), missing: make(map[prefix]struct{})}
	for _, x := range rows {
		r.lengths[x.key.PrefixLen]++
	}
	eachDifference(like, func() (p prefix, v abi.IPCacheValue, ok bool) {
		if len(rows) == 0 {
			return p, v, false
		}
		first := rows[0]
		rows = rows[1:]
		return first.key, first.value, true
	}, func(p prefix, v abi.IPCacheValue, exists bool) {
		if exists {
			r.other[p] = v
		} else {
			r.missing[p] = struct{}{}
		}
	})
	return r
}

// eachDifference compares a table with other rows, which next returns in the same order. It
// calls fn for every row that is not the same on both sides. exists says whether it is among
// the other rows, and v is its value there.
func eachDifference(t *prefixTable, next func() (prefix, abi.IPCacheValue, bool), fn func(p prefix, v abi.IPCacheValue, exists bool)) {
	p, v, more := next()
	for row := range t.All() {
		for more && p != row.Key && comparePrefixes(p, row.Key) < 0 {
			fn(p, v, true)
			p, v, more = next()
		}
		if !more || p != row.Key {
			fn(row.Key, abi.IPCacheValue{}, false)
			continue
		}
		if v != withoutIfindex(row) {
			fn(p, v, true)
		}
		p, v, more = next()
	}
	for more {
		fn(p, v, true)
		p, v, more = next()
	}
}
