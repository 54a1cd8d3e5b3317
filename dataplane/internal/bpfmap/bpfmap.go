// Package bpfmap reads and writes BPF hash and LPM maps in batches. Keys and values have the layout of K and V.
package bpfmap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
)

// BatchRows is the number of rows that one system call reads or writes. It is large enough
// that the fixed cost does not matter, and small enough that the buffers stay in the cache.
const BatchRows = 4096

// Rows reads the whole map. name is for errors.
func Rows[K comparable, V any](ctx context.Context, name string, m *ebpf.Map) (map[K]V, error) {
	rows := make(map[K]V)
	err := EachBatch(ctx, m, func(keys []K, values []V) error {
		keys, values = WithoutUnreachable(keys, values)
		for i, k := range keys {
			rows[k] = values[i]
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", name, err)
	}
	return rows, nil
}

// EachBatch calls fn for all rows of a map, in batches. fn must not keep the slices. If a
// row is added or removed meanwhile, fn may get it or not. A nil map has no rows.
func EachBatch[K, V any](ctx context.Context, m *ebpf.Map, fn func([]K, []V) error) error {
	if m == nil {
		return nil
	}
	size := min(BatchRows, max(int(m.MaxEntries()), 1))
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

// Put adds or replaces rows in order, and returns how many it has written.
func Put[K, V any](name string, m *ebpf.Map, keys []K, values []V) (int, error) {
	done := 0
	for done < len(keys) {
		end := min(done+BatchRows, len(keys))
		n, err := m.BatchUpdate(keys[done:end], values[done:end], &ebpf.BatchOptions{ElemFlags: uint64(ebpf.UpdateAny)})
		done += n
		if err != nil {
			return done, PutError(name, err)
		}
	}
	return done, nil
}

// PutError recognises a full map: a hash returns E2BIG, a trie ENOSPC.
func PutError(name string, err error) error {
	if errors.Is(err, unix.E2BIG) || errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("map %s: %w: %w", name, datapath.ErrMapFull, err)
	}
	return fmt.Errorf("map %s: update: %w", name, err)
}

// Delete removes rows in order. A missing row is no error.
func Delete[K any](name string, m *ebpf.Map, keys []K) error {
	return DeleteBatches(name, keys, func(batch []K) (int, error) { return m.BatchDelete(batch, nil) })
}

// DeleteBatches deletes keys. Missing keys are no error.
func DeleteBatches[K any](name string, keys []K, batchDelete func([]K) (int, error)) error {
	for len(keys) > 0 {
		n, err := batchDelete(keys[:min(BatchRows, len(keys))])
		switch {
		case errors.Is(err, ebpf.ErrKeyNotExist):
			n++ // the batch stopped at a missing row
		case err != nil:
			return fmt.Errorf("map %s: delete: %w", name, err)
		}
		keys = keys[min(n, len(keys)):]
	}
	return nil
}

// DeleteWhere deletes the rows that match from the map with a name.
func DeleteWhere[K comparable, V any](all map[string]*ebpf.Map, name string, match func(*K, *V) bool) error {
	var gone []K
	err := EachBatch(context.Background(), all[name], func(keys []K, values []V) error {
		for i := range keys {
			if match(&keys[i], &values[i]) {
				gone = append(gone, keys[i])
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("map %s: %w", name, err)
	}
	return Delete(name, all[name], gone)
}

// Sync gives a small map exactly these rows, and reports whether it had to change
// something. If a row cannot be written, the old rows stay.
func Sync[K, V comparable](name string, m *ebpf.Map, want map[K]V) (wrote bool, err error) {
	return bpfmapSync(name, m, want, false)
}

// SyncPartly is like Sync, but also removes the old rows if the new ones cannot be written. So the next call finds
// room in a map that was full.
func SyncPartly[K, V comparable](name string, m *ebpf.Map, want map[K]V) (wrote bool, err error) {
	return bpfmapSync(name, m, want, true)
}

func bpfmapSync[K, V comparable](name string, m *ebpf.Map, want map[K]V, partly bool) (wrote bool, err error) {
	have, err := Rows[K, V](context.Background(), name, m)
	if err != nil {
		return false, err
	}
	var keys []K
	var values []V
	for k, v := range want {
		if had, ok := have[k]; !ok || had != v {
			keys, values = append(keys, k), append(values, v)
		}
		delete(have, k)
	}
	_, err = Put(name, m, keys, values)
	if err != nil && !partly {
		return true, err
	}
	return len(keys)+len(have) > 0, errors.Join(err, Delete(name, m, slices.Collect(maps.Keys(have))))
}

// CountedEmpty reports whether the kernel says that a map has no rows. It sums a counter of each CPU, so it can
// be wrong for a moment while rows come and go. Use it only for work that is repeated.
func CountedEmpty(m *ebpf.Map) bool {
	rows, ok := CountRows(m)
	return ok && rows == 0
}
