package dataplane

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

// batchRows is the number of rows that one system call reads or writes. It is large enough
// that the fixed cost does not matter, and small enough that the buffers stay in the cache.
const batchRows = 4096

// KernelMap is a BPF hash or LPM map. Its keys and values have the layout of K and V.
type KernelMap[K, V comparable] struct {
	name string
	m    *ebpf.Map
}

// NewKernelMap wraps m. The caller must still close m.
func NewKernelMap[K, V comparable](name string, m *ebpf.Map) *KernelMap[K, V] {
	return &KernelMap[K, V]{name, m}
}

// Name implements Map.
func (m *KernelMap[K, V]) Name() string { return m.name }

// MaxEntries implements Map.
func (m *KernelMap[K, V]) MaxEntries() int { return int(m.m.MaxEntries()) }

// Rows implements Map.
func (m *KernelMap[K, V]) Rows(ctx context.Context) (map[K]V, error) {
	rows := make(map[K]V)
	err := eachBatch(ctx, m.m, func(keys []K, values []V) error {
		keys, values = withoutUnreachable(keys, values)
		for i, k := range keys {
			rows[k] = values[i]
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", m.name, err)
	}
	return rows, nil
}

// eachBatch calls fn for all rows of a map, in batches. fn must not keep the slices. If a
// row is added or removed meanwhile, fn may get it or not. A nil map has no rows.
func eachBatch[K, V any](ctx context.Context, m *ebpf.Map, fn func([]K, []V) error) error {
	if m == nil {
		return nil
	}
	size := min(batchRows, max(int(m.MaxEntries()), 1))
	for {
		again, err := batches(ctx, m, size, fn)
		if !again {
			return err
		}
		size *= 2 // a hash bucket has more rows than a batch
	}
}

func batches[K, V any](ctx context.Context, m *ebpf.Map, size int, fn func([]K, []V) error) (again bool, err error) {
	keys, values := make([]K, size), make([]V, size)
	var cursor ebpf.MapBatchCursor
	for {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		n, err := m.BatchLookup(&cursor, keys, values, nil)
		end := errors.Is(err, ebpf.ErrKeyNotExist)
		switch {
		case errors.Is(err, unix.ENOSPC):
			return true, nil
		case err != nil && !end:
			return false, fmt.Errorf("batch lookup: %w", err)
		}
		if err := fn(keys[:n], values[:n]); err != nil || end {
			return false, err
		}
	}
}

// Put implements Map.
func (m *KernelMap[K, V]) Put(keys []K, values []V) (int, error) {
	done := 0
	for done < len(keys) {
		end := min(done+batchRows, len(keys))
		n, err := m.m.BatchUpdate(keys[done:end], values[done:end], &ebpf.BatchOptions{ElemFlags: uint64(ebpf.UpdateAny)})
		done += n
		if err != nil {
			return done, putError(m.name, err)
		}
	}
	return done, nil
}

// Delete implements Map.
func (m *KernelMap[K, V]) Delete(keys []K) error {
	return deleteBatches(m.name, keys, func(batch []K) (int, error) { return m.m.BatchDelete(batch, nil) })
}

// MapsOf returns the maps of loaded objects.
func MapsOf(o *bpf.Objects) Maps {
	return Maps{
		IPCache:     NewKernelMap[abi.IPCacheKey, abi.IPCacheValue](projections.IPCacheMap.Name(), o.IPCache),
		IPCacheLPM:  NewKernelMap[abi.IPCacheLPMKey, abi.IPCacheValue](projections.IPCacheTrie, o.IPCacheLPM),
		Endpoints:   NewKernelMap[abi.EndpointKey, abi.EndpointValue](projections.EndpointMap.Name(), o.Endpoints),
		Classes:     NewKernelMap[abi.ClassKey, abi.ClassValue](projections.ClassMap.Name(), o.Classes),
		Policy:      NewKernelMap[abi.PolicyKey, abi.PolicyValue](projections.PolicyMap.Name(), o.Policy),
		Plain:       plainMapsOf(o),
		Sets:        NewBytesMap("sets", o.Maps()["sets"]),
		Slots:       NewBytesMap("slots", o.Maps()["slots"]),
		Left:        NewKernelMap[abi.BackendKey, abi.BackendValue]("left_backends", o.Maps()["left_backends"]),
		Generations: o,
		Quiesce:     quiesce,
	}
}

// quiesce waits until all programs that are running now have ended. TC programs run inside
// RCU read-side sections, so it waits for an RCU grace period. MEMBARRIER_CMD_GLOBAL does
// that (synchronize_rcu in kernel/sched/membarrier.c), in about 10 ms. If the kernel
// refuses it (nohz_full), quiesce waits much longer than any program can run.
func quiesce() error {
	_, _, errno := unix.Syscall(unix.SYS_MEMBARRIER, membarrierGlobal, 0, 0)
	switch errno {
	case 0:
		return nil
	case unix.EINVAL, unix.ENOSYS:
		time.Sleep(100 * time.Millisecond) //nolint:forbidigo // the kernel offers no event to wait for
		return nil
	}
	return fmt.Errorf("membarrier: %w", errno)
}

const membarrierGlobal = 1 << 0 // include/uapi/linux/membarrier.h

var _ Map[abi.ClassKey, abi.ClassValue] = (*KernelMap[abi.ClassKey, abi.ClassValue])(nil)
