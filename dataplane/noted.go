package dataplane

import (
	"context"
	"slices"
	"sync"
)

// writeTracker is a Map that remembers which rows were written during a sweep; see comparison.
type writeTracker[K, V comparable] struct {
	Map[K, V]
	mu      sync.Mutex
	written map[K]struct{} // nil: there is no sweep, or there were too many writes
}

// maxTrackedWrites limits how many rows are remembered.
const maxTrackedWrites = 1 << 16

func trackWrites[K, V comparable](m Map[K, V]) Map[K, V] { return &writeTracker[K, V]{Map: m} }

// tracked returns the same maps, but the writes of those that are checked for drift are remembered.
func (m Maps) tracked() Maps {
	m.IPCache, m.IPCacheLPM, m.Endpoints = trackWrites(m.IPCache), trackWrites(m.IPCacheLPM), trackWrites(m.Endpoints)
	m.Classes, m.Policy, m.Sets, m.Slots = trackWrites(m.Classes), trackWrites(m.Policy), trackWrites(m.Sets), trackWrites(m.Slots)
	m.Plain = slices.Clone(m.Plain)
	for i, p := range m.Plain {
		m.Plain[i] = trackWrites(p)
	}
	return m
}

// begin forgets all rows and starts to remember.
func (m *writeTracker[K, V]) begin() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.written = make(map[K]struct{})
}

// writtenKeys returns the rows written since begin. It returns false if there were too many.
func (m *writeTracker[K, V]) writtenKeys() (map[K]struct{}, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.written, m.written != nil
}

func (m *writeTracker[K, V]) add(keys []K) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.written)+len(keys) > maxTrackedWrites {
		m.written = nil
	}
	if m.written != nil {
		for _, k := range keys {
			m.written[k] = struct{}{}
		}
	}
}

// Put implements Map.
func (m *writeTracker[K, V]) Put(keys []K, values []V) (int, error) {
	m.add(keys)
	return m.Map.Put(keys, values)
}

// Delete implements Map.
func (m *writeTracker[K, V]) Delete(keys []K) error {
	m.add(keys)
	return m.Map.Delete(keys)
}

// scan implements scanner.
func (m *writeTracker[K, V]) scan(cursor *scanCursor, fn func([]K, []V)) (end bool, err error) {
	return scan(context.Background(), m.Map, cursor, fn)
}
