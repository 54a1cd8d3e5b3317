package dataplane

import (
	"context"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/projections"
)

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
	return bpfmap.Rows[K, V](ctx, m.name, m.m)
}

// Put implements Map.
func (m *KernelMap[K, V]) Put(keys []K, values []V) (int, error) {
	return bpfmap.Put(m.name, m.m, keys, values)
}

// Delete implements Map.
func (m *KernelMap[K, V]) Delete(keys []K) error { return bpfmap.Delete(m.name, m.m, keys) }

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
