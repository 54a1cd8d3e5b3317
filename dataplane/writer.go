package dataplane

import (
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// writer applies a change to the maps, and keeps have equal to them.
type writer struct {
	Maps
	have   *rows
	maglev *maglev // nil until the programs for clients from outside are loaded
	wrote  bool
}

func (w *writer) apply(c *change) error {
	t := newTransition(c)
	if !c.partial { // a partial change was checked before
		if err := w.fit(c, t); err != nil {
			return err
		}
	}
	before, after := plainOrder()
	if err := w.deletePlain(c, after); err != nil {
		return err
	}
	if err := w.putPlain(c, before); err != nil {
		return err
	}
	sets, err := w.updateSlots(c)
	if err != nil {
		return err
	}
	if err := w.add(c); err != nil {
		return err
	}
	if err := w.deleteEndpoints(c.goneEndpoints); err != nil {
		return err
	}
	if len(c.goneEndpoints) > 0 && len(c.moved)+len(c.identityChanged) > 0 {
		if err := w.quiesce(); err != nil {
			return err
		}
	}
	if t != nil {
		if err := w.enterTransition(t); err != nil {
			return err
		}
	} else if err := w.putEndpoints(c.stayingEndpoints()); err != nil {
		return err
	}
	if t != nil {
		if err := w.putEndpoints(t.withNewIdentity); err != nil {
			return err
		}
	}
	if err := w.putPrefixes(c.newPrefixes); err != nil {
		return err
	}
	if err := w.deletePrefixes(c.leavingPrefixes(t)); err != nil {
		return err
	}
	if t != nil {
		if err := w.quiesce(); err != nil {
			return err
		}
	}
	if err := w.putEndpoints(c.want.endpoints); err != nil {
		return err
	}
	if err := w.putPlain(c, after); err != nil {
		return err
	}
	if err := w.updateMaglev(sets, c.plain[frontendsIndex].Changes != Changes{}); err != nil {
		return err
	}
	if c.allFlows {
		w.Generations.BumpAllGenerations()
	} else {
		w.Generations.BumpGenerations(c.staleAddrs...)
	}
	return nil
}

// add writes new and changed policy and class rows.
func (w *writer) add(c *change) error {
	if c.partial {
		if err := putChanges(w, w.Policy, w.have.policy, c.policy); err != nil {
			return err
		}
		return putChanges(w, w.Classes, w.have.classes, c.classes)
	}
	if err := w.putPolicy(c.want.policy); err != nil {
		return err
	}
	return w.putClasses(c.want.classes)
}

// clean removes the policy and class rows that c left, after all program runs have ended
// that may refer to them.
func (w *writer) clean(c *change) error {
	var policy []abi.PolicyKey
	var classes []abi.ClassKey
	if c.partial {
		policy, classes = keysOf(c.policy.Removed), keysOf(c.classes.Removed)
	} else {
		policy, classes = unwanted(w.have.policy, c.want.policy), unwanted(w.have.classes, c.want.classes)
	}
	before, _ := plainOrder()
	// Nothing leads to a removed backend any more (updateSlots), and a program that has chosen it
	// before does not need its row. So this does not wait for running programs, because
	// backends change all the time.
	stale := slices.ContainsFunc(before, func(i int) bool { return i != backendsIndex && len(c.plain[i].gone) > 0 })
	if len(policy)+len(classes) > 0 || stale {
		if err := w.quiesce(); err != nil {
			return err
		}
	}
	if err := removeRows(w, w.Policy, w.have.policy, policy); err != nil {
		return err
	}
	if err := removeRows(w, w.Classes, w.have.classes, classes); err != nil {
		return err
	}
	return w.deletePlain(c, before)
}

func (w *writer) quiesce() error {
	if w.Quiesce == nil {
		return nil
	}
	return w.Quiesce()
}

// put writes the rows of want that are missing or different in have.
func put[K, V comparable](w *writer, m Map[K, V], have, want map[K]V) error {
	var keys []K
	var values []V
	for k, v := range want {
		if old, ok := have[k]; !ok || old != v {
			keys, values = append(keys, k), append(values, v)
		}
	}
	return putRows(w, m, have, keys, values)
}

func putRows[K, V comparable](w *writer, m Map[K, V], have map[K]V, keys []K, values []V) error {
	if len(keys) == 0 {
		return nil
	}
	w.wrote = true
	done, err := m.Put(keys, values)
	for i := range done {
		have[keys[i]] = values[i]
	}
	return fullError(m, len(have), len(keys)-done, err)
}

// fullError returns err, or a *FullError if the map had no room for more rows.
func fullError[K, V comparable](m Map[K, V], rows, unfit int, err error) error {
	if errors.Is(err, datapath.ErrMapFull) {
		return &datapath.FullError{Map: m.Name(), MaxEntries: m.MaxEntries(), Need: rows + unfit, Unfit: unfit}
	}
	return err
}

// remove deletes the rows of have that gone selects.
func remove[K, V comparable](w *writer, m Map[K, V], have map[K]V, gone func(K) bool) error {
	var keys []K
	for k := range have {
		if gone(k) {
			keys = append(keys, k)
		}
	}
	return removeRows(w, m, have, keys)
}

func removeRows[K, V comparable](w *writer, m Map[K, V], have map[K]V, keys []K) error {
	if len(keys) == 0 {
		return nil
	}
	w.wrote = true
	if err := m.Delete(keys); err != nil {
		return err
	}
	for _, k := range keys {
		delete(have, k)
	}
	return nil
}

func (w *writer) putPolicy(want map[abi.PolicyKey]abi.PolicyValue) error {
	return put(w, w.Policy, w.have.policy, want)
}

func (w *writer) putClasses(want map[abi.ClassKey]abi.ClassValue) error {
	return put(w, w.Classes, w.have.classes, want)
}

func (w *writer) putEndpoints(want map[abi.EndpointKey]abi.EndpointValue) error {
	return put(w, w.Endpoints, w.have.endpoints, want)
}

func (w *writer) deleteEndpoints(keys []abi.EndpointKey) error {
	return removeRows(w, w.Endpoints, w.have.endpoints, keys)
}

// putPrefixes adds and changes rows of the ipcache, the longest prefix first.
func (w *writer) putPrefixes(want map[prefix]abi.IPCacheValue) error {
	var ps []prefix
	for p, v := range want {
		if old, ok := w.have.prefixes.get(p); !ok || old != v {
			ps = append(ps, p)
		}
	}
	longestFirst(ps)
	var exact []abi.IPCacheKey
	var values []abi.IPCacheValue
	for _, p := range ps {
		if p.PrefixLen == fullLength {
			exact = append(exact, abi.IPCacheKey{Addr: p.Addr})
		}
		values = append(values, want[p])
	}
	n := len(exact)
	done, err := 0, error(nil)
	if n > 0 {
		w.wrote = true
		done, err = w.IPCache.Put(exact, values[:n])
	}
	if err == nil && n < len(ps) {
		w.wrote = true
		var more int
		more, err = w.IPCacheLPM.Put(ps[n:], values[n:])
		done += more
	}
	for i := range done {
		w.have.prefixes.set(ps[i], values[i])
	}
	if errors.Is(err, datapath.ErrMapFull) {
		return w.prefixesFull(len(exact), len(ps), done)
	}
	return err
}

func (w *writer) prefixesFull(exact, all, done int) error {
	var m sized = w.IPCache
	unfit := exact - done
	if done >= exact {
		m, unfit = w.IPCacheLPM, all-done
	}
	return &datapath.FullError{Map: m.Name(), MaxEntries: m.MaxEntries(), Need: m.MaxEntries() + unfit, Unfit: unfit}
}

// deletePrefixes removes rows of the ipcache, the shortest prefix first.
func (w *writer) deletePrefixes(ps []prefix) error {
	if len(ps) == 0 {
		return nil
	}
	w.wrote = true
	shortestFirst(ps)
	n := slices.IndexFunc(ps, func(p prefix) bool { return p.PrefixLen == fullLength })
	if n < 0 {
		n = len(ps)
	}
	if n > 0 {
		if err := w.IPCacheLPM.Delete(ps[:n]); err != nil {
			return err
		}
	}
	var exact []abi.IPCacheKey
	for _, p := range ps[n:] {
		exact = append(exact, abi.IPCacheKey{Addr: p.Addr})
	}
	if len(exact) > 0 {
		if err := w.IPCache.Delete(exact); err != nil {
			return err
		}
	}
	for _, p := range ps {
		w.have.prefixes.remove(p)
	}
	return nil
}

// fit checks, before anything is written, that every map has room for all rows that the
// change needs at the same time. If necessary, it removes rows without a reference, which
// an incomplete change has left.
func (w *writer) fit(c *change, t *transition) error {
	if fitClasses(w, c, t) != nil || fitMap(w.Policy, w.have.policy, c.want.policy, nil) != nil {
		if err := w.dropUnreferenced(c.want); err != nil {
			return err
		}
	}
	return errors.Join(
		fitClasses(w, c, t),
		fitMap(w.Policy, w.have.policy, c.want.policy, nil),
		c.fitPrefixes(w.Maps, w.have.prefixes, t),
		fitCount(w.Endpoints.Name(), w.Endpoints.MaxEntries(), max(len(c.want.endpoints), len(w.have.endpoints))),
		fitPlain(w.Maps, w.have, c),
	)
}

func fitClasses(w *writer, c *change, t *transition) error {
	var extra map[abi.ClassKey]abi.ClassValue
	if t != nil {
		extra = t.classes
	}
	return fitMap(w.Classes, w.have.classes, c.want.classes, extra)
}

func fitMap[K, V comparable](m Map[K, V], have, want, extra map[K]V) error {
	need := len(have) + len(extra)
	for k := range want {
		if _, ok := have[k]; !ok {
			need++
		}
	}
	return fitCount(m.Name(), m.MaxEntries(), need)
}

func fitCount(name string, maxEntries, need int) error {
	if need <= maxEntries {
		return nil
	}
	return &datapath.FullError{Map: name, MaxEntries: maxEntries, Need: need, Unfit: need - maxEntries}
}

// dropUnreferenced removes rows of tables and scopes that are not in want, and to which no
// endpoint in the kernel refers.
func (w *writer) dropUnreferenced(want *rows) error {
	if err := w.quiesce(); err != nil {
		return fmt.Errorf("before removing unreferenced rows: %w", err)
	}
	tables, scopes := make(map[uint64]bool), make(map[uint64]bool)
	for _, v := range w.have.endpoints {
		for _, ref := range refs(&v) {
			tables[ref.Table], scopes[ref.Scope] = true, true
		}
	}
	err := remove(w, w.Policy, w.have.policy, func(k abi.PolicyKey) bool {
		_, wanted := want.policy[k]
		return !wanted && !tables[k.Table]
	})
	if err != nil {
		return err
	}
	return remove(w, w.Classes, w.have.classes, func(k abi.ClassKey) bool {
		_, wanted := want.classes[k]
		return !wanted && !scopes[k.Scope]
	})
}
