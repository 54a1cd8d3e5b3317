package dataplane

import (
	"errors"
	"maps"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

// syncedTables contains what a Syncer knows about the tables in force, in addition to the rows. It is enough to apply a delta
// to them. The zero value means that the tables are unknown.
type syncedTables struct {
	tables *projections.Tables
	bind   map[uint32]int
}

// recordFull records that the maps match tables, after all rows were compared.
func (s *Syncer) recordFull(c *change, tables *projections.Tables, bind map[uint32]int) {
	s.synced = syncedTables{tables: tables, bind: maps.Clone(bind)}
	s.have.prefixes = c.want.prefixes // the same rows, but it refers to the new table
}

// recordPartial does the same as hold after a partial change.
func (s *Syncer) recordPartial(c *change, tables *projections.Tables, bind map[uint32]int) {
	s.synced.tables = tables
	if !maps.Equal(s.synced.bind, bind) {
		s.synced.bind = maps.Clone(bind)
	}
	s.have.prefixes.rebase(&tables.IPCache, c.oldPrefixes, c.newPrefixes)
}

// partial returns the change from the held tables to desired, with only those rows that may
// differ. It returns nil if all rows must be compared: if the delta does not start at the
// held tables, if policy and peers change at the same time, or if a map has too little
// room.
func (s *Syncer) partial(desired *projections.Tables, delta *projections.Delta, bind map[uint32]int) *change {
	if delta.From == nil || s.have == nil || s.synced.tables != delta.From {
		return nil
	}
	have, want := &rows{endpoints: make(map[abi.EndpointKey]abi.EndpointValue)}, &rows{endpoints: make(map[abi.EndpointKey]abi.EndpointValue)}
	owners := s.touchedEndpoints(have, want, desired, delta, bind)
	was, is := s.touchedPrefixes(desired, delta, owners)

	c := &change{have: have, want: want, oldPrefixes: was, newPrefixes: is, partial: true, classes: &delta.Classes, policy: &delta.Policy, plain: make([]plainChange, len(s.maps.Plain))}
	for i := range delta.Plain {
		c.plain[i] = plainChangeOf(&delta.Plain[i])
	}
	c.notePlain()
	c.compareEndpoints()
	before := resolver{get: s.have.prefixes.get, lengths: lengthsOf(&s.have.prefixes.lengths, is)}
	after := resolver{lengths: before.lengths, get: func(p prefix) (abi.IPCacheValue, bool) {
		if v, ok := is[p]; ok {
			return v, true
		}
		if _, gone := was[p]; gone {
			return abi.IPCacheValue{}, false
		}
		return s.have.prefixes.get(p)
	}}
	c.comparePrefixes(before, after)
	if c.needsTransition() || s.fitPartial(c) != nil {
		return nil
	}
	return c
}

// touchedEndpoints collects the old and new rows of endpoints that are in the delta or
// whose interface has changed. It returns the interface for each of their addresses; 0: the
// endpoint no longer has this address.
func (s *Syncer) touchedEndpoints(have, want *rows, desired *projections.Tables, delta *projections.Delta, bind map[uint32]int) map[abi.Addr]uint32 {
	touched := make(map[uint32]struct{})
	for _, rows := range [][]*projections.Row[projections.EndpointKey, abi.EndpointValue]{
		delta.Endpoints.Added, delta.Endpoints.Changed, delta.Endpoints.Removed,
	} {
		for _, r := range rows {
			touched[r.Key.ID] = struct{}{}
		}
	}
	for id, ifindex := range bind {
		if s.synced.bind[id] != ifindex {
			touched[id] = struct{}{}
		}
	}
	for id := range s.synced.bind {
		if _, ok := bind[id]; !ok {
			touched[id] = struct{}{}
		}
	}
	owners := make(map[abi.Addr]uint32)
	for id := range touched {
		k := abi.EndpointKey{Ifindex: uint32(s.synced.bind[id])}
		if v, ok := s.have.endpoints[k]; ok && v.ID == id {
			have.endpoints[k] = v
			for _, a := range addresses(v) {
				owners[a] = 0
			}
		}
	}
	for id := range touched {
		k := abi.EndpointKey{Ifindex: uint32(bind[id])}
		row, ok := desired.Endpoints.Get(projections.EndpointKey{ID: id})
		if !ok || k.Ifindex == 0 {
			continue
		}
		want.endpoints[k] = row.Value
		for _, a := range addresses(row.Value) {
			owners[a] = k.Ifindex
		}
	}
	return owners
}

// touchedPrefixes collects the old and new rows of prefixes that are in the delta or that
// now lead to another interface.
func (s *Syncer) touchedPrefixes(desired *projections.Tables, delta *projections.Delta, owners map[abi.Addr]uint32) (was, is map[prefix]abi.IPCacheValue) {
	was, is = make(map[prefix]abi.IPCacheValue), make(map[prefix]abi.IPCacheValue)
	touch := func(p prefix) {
		old, there := s.have.prefixes.get(p)
		if there {
			was[p] = old
		}
		row, ok := desired.IPCache.Get(p)
		if !ok {
			return
		}
		v := withoutIfindex(row)
		if p.PrefixLen == fullLength {
			if ifindex, ok := owners[p.Addr]; ok {
				v.Ifindex = ifindex
			} else {
				v.Ifindex = old.Ifindex
			}
		}
		is[p] = v
	}
	for a := range owners {
		touch(prefix{PrefixLen: fullLength, Addr: a})
	}
	for _, rows := range [][]*projections.Row[prefix, abi.IPCacheValue]{
		delta.IPCache.Added, delta.IPCache.Changed, delta.IPCache.Removed,
	} {
		for _, r := range rows {
			touch(r.Key)
		}
	}
	return was, is
}

// fitPartial does the work of writer.fit for a partial change, but does not make room.
func (s *Syncer) fitPartial(c *change) error {
	m := s.maps
	return errors.Join(
		fitCount(m.Classes.Name(), m.Classes.MaxEntries(), len(s.have.classes)+len(c.classes.Added)),
		fitCount(m.Policy.Name(), m.Policy.MaxEntries(), len(s.have.policy)+len(c.policy.Added)),
		fitMap(m.Endpoints, s.have.endpoints, c.want.endpoints, nil),
		c.fitPrefixes(m, s.have.prefixes, nil),
		fitPlain(m, s.have, c),
	)
}

// putChanges writes new and changed rows. It does not update have: applyChanges does that.
func putChanges[K, V comparable](w *writer, m Map[K, V], have map[K]V, d *projections.Changes[K, V]) error {
	n := len(d.Added) + len(d.Changed)
	if n == 0 {
		return nil
	}
	keys, values := make([]K, 0, n), make([]V, 0, n)
	for _, rows := range [][]*projections.Row[K, V]{d.Added, d.Changed} {
		for _, r := range rows {
			keys, values = append(keys, r.Key), append(values, r.Value)
		}
	}
	w.wrote = true
	done, err := m.Put(keys, values)
	return fullError(m, len(have), n-done, err)
}

// applyChanges updates have with the rows that putChanges wrote.
func applyChanges[K, V comparable](have map[K]V, d *projections.Changes[K, V]) {
	for _, rows := range [][]*projections.Row[K, V]{d.Added, d.Changed} {
		for _, r := range rows {
			have[r.Key] = r.Value
		}
	}
}

// keysOf returns the keys of rows.
func keysOf[K, V comparable](rows []*projections.Row[K, V]) []K {
	keys := make([]K, len(rows))
	for i, r := range rows {
		keys[i] = r.Key
	}
	return keys
}

// unwanted returns the keys of rows that are missing in want.
func unwanted[K, V comparable](rows, want map[K]V) []K {
	var keys []K
	for k := range rows {
		if _, ok := want[k]; !ok {
			keys = append(keys, k)
		}
	}
	return keys
}
