package dataplane

import (
	"context"
	"slices"
	"sync"
)

// noted is a Map that remembers which rows were written during a sweep; see comparison.
type noted[K, V comparable] struct {
	Map[K, V]
	mu      sync.Mutex
	written map[K]struct{} // nil: there is no sweep, or there were too many writes
}

// maxNoted limits how many rows are remembered.
const maxNoted = 1 << 16

func note[K, V comparable](m Map[K, V]) Map[K, V] { return &noted[K, V]{Map: m} }

// noted returns the same maps, but the writes of those that are checked for drift are remembered.
func (m Maps) noted() Maps {
	m.IPCache, m.IPCacheLPM, m.Endpoints = note(m.IPCache), note(m.IPCacheLPM), note(m.Endpoints)
	m.Classes, m.Policy, m.Sets, m.Slots = note(m.Classes), note(m.Policy), note(m.Sets), note(m.Slots)
	m.Plain = slices.Clone(m.Plain)
	for i, p := range m.Plain {
		m.Plain[i] = note(p)
	}
	return m
}

// begin forgets all rows and starts to remember.
func (m *noted[K, V]) begin() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.written = make(map[K]struct{})
}

// since returns the rows written since begin. It returns false if there were too many.
func (m *noted[K, V]) since() (map[K]struct{}, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.written, m.written != nil
}

func (m *noted[K, V]) add(keys []K) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.written)+len(keys) > maxNoted {
		m.written = nil
	}
	if m.written != nil {
		for _, k := range keys {
			m.written[k] = struct{}{}
		}
	}
}

// Put implements Map.
func (m *noted[K, V]) Put(keys []K, values []V) (int, error) {
	m.add(keys)
	return m.Map.Put(keys, values)
}

// Delete implements Map.
func (m *noted[K, V]) Delete(keys []K) error {
	m.add(keys)
	return m.Map.Delete(keys)
}

// scan implements scanner.
func (m *noted[K, V]) scan(cursor *scanCursor, fn func([]K, []V)) (end bool, err error) {
	return scan(context.Background(), m.Map, cursor, fn)
}
