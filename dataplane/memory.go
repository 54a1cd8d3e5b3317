package dataplane

import (
	"context"
	"maps"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// MemoryMap is a Map without a kernel. It behaves like a BPF hash map: it writes a row in
// one step, and a full map accepts updates but no new rows. It is not safe for concurrent
// use.
type MemoryMap[K, V comparable] struct {
	name string
	max  int
	rows map[K]V
	// Changed, if set, is called after each row that is written or removed. If it returns
	// an error, the call stops.
	Changed func() error
}

// NewMemoryMap returns an empty map for up to maxEntries rows.
func NewMemoryMap[K, V comparable](name string, maxEntries int) *MemoryMap[K, V] {
	return &MemoryMap[K, V]{name: name, max: maxEntries, rows: make(map[K]V)}
}

// Name implements Map.
func (m *MemoryMap[K, V]) Name() string { return m.name }

// MaxEntries implements Map.
func (m *MemoryMap[K, V]) MaxEntries() int { return m.max }

// Rows implements Map.
func (m *MemoryMap[K, V]) Rows(ctx context.Context) (map[K]V, error) {
	return maps.Clone(m.rows), ctx.Err()
}

// Put implements Map.
func (m *MemoryMap[K, V]) Put(keys []K, values []V) (int, error) {
	for i, k := range keys {
		if _, there := m.rows[k]; !there && len(m.rows) >= m.max {
			return i, datapath.ErrMapFull
		}
		m.rows[k] = values[i]
		if err := m.changed(); err != nil {
			return i + 1, err
		}
	}
	return len(keys), nil
}

// Delete implements Map.
func (m *MemoryMap[K, V]) Delete(keys []K) error {
	for _, k := range keys {
		delete(m.rows, k)
		if err := m.changed(); err != nil {
			return err
		}
	}
	return nil
}

func (m *MemoryMap[K, V]) changed() error {
	if m.Changed == nil {
		return nil
	}
	return m.Changed()
}

// MemoryGenerations are generation counters without a kernel.
type MemoryGenerations struct {
	Slot [abi.GenerationSlots]uint32
}

// BumpGenerations implements Generations.
func (g *MemoryGenerations) BumpGenerations(addrs ...abi.Addr) {
	for _, a := range addrs {
		g.Slot[a.GenerationSlot()]++
	}
}

// BumpAllGenerations implements Generations.
func (g *MemoryGenerations) BumpAllGenerations() {
	for i := range g.Slot {
		g.Slot[i]++
	}
}

// NewMemoryMaps returns maps for up to maxEntries rows each.
func NewMemoryMaps(maxEntries int) Maps {
	m := Maps{
		IPCache:     NewMemoryMap[abi.IPCacheKey, abi.IPCacheValue](projections.IPCacheMap.Name(), maxEntries),
		IPCacheLPM:  NewMemoryMap[abi.IPCacheLPMKey, abi.IPCacheValue](projections.IPCacheTrie, maxEntries),
		Endpoints:   NewMemoryMap[abi.EndpointKey, abi.EndpointValue](projections.EndpointMap.Name(), maxEntries),
		Classes:     NewMemoryMap[abi.ClassKey, abi.ClassValue](projections.ClassMap.Name(), maxEntries),
		Policy:      NewMemoryMap[abi.PolicyKey, abi.PolicyValue](projections.PolicyMap.Name(), maxEntries),
		Sets:        NewMemoryMap[string, string]("sets", maxEntries),
		Slots:       NewMemoryMap[string, string]("slots", maxEntries),
		Left:        NewMemoryMap[abi.BackendKey, abi.BackendValue]("left_backends", maxEntries),
		Generations: new(MemoryGenerations),
	}
	for _, p := range projections.PlainMaps() {
		m.Plain = append(m.Plain, NewMemoryMap[string, string](p.Name(), maxEntries))
	}
	return m
}

var (
	_ Map[int, int] = (*MemoryMap[int, int])(nil)
	_ Generations   = (*MemoryGenerations)(nil)
)
