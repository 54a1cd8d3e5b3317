package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unsafe"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/projections"
)

// BytesMap is a BPF map whose types are only known from its description: see
// projections.Plain. Its keys and values are strings of bytes.
type BytesMap struct {
	name         string
	m            *ebpf.Map
	keys, values reflect.Type // types of slices of byte arrays
}

// NewBytesMap wraps a hash map or a trie. The caller must still close it.
func NewBytesMap(name string, m *ebpf.Map) *BytesMap {
	sliceOf := func(size uint32) reflect.Type {
		return reflect.SliceOf(reflect.ArrayOf(int(size), reflect.TypeFor[byte]()))
	}
	return &BytesMap{name, m, sliceOf(m.KeySize()), sliceOf(m.ValueSize())}
}

// Name implements Map.
func (m *BytesMap) Name() string { return m.name }

// MaxEntries implements Map.
func (m *BytesMap) MaxEntries() int { return int(m.m.MaxEntries()) }

// Rows implements Map.
func (m *BytesMap) Rows(ctx context.Context) (map[string]string, error) {
	for cursor := (scanCursor{}); ; {
		rows := make(map[string]string)
		end, err := false, error(nil)
		for err == nil && !end {
			if err = ctx.Err(); err != nil {
				return nil, fmt.Errorf("map %s: %w", m.name, err)
			}
			end, err = m.scan(&cursor, func(keys, values []string) {
				for i, k := range keys {
					rows[k] = values[i]
				}
			})
		}
		if !errors.Is(err, errRestart) {
			return rows, err
		}
	}
}

// scan implements scanner.
func (m *BytesMap) scan(cursor *scanCursor, fn func(keys, values []string)) (end bool, err error) {
	if size := cursor.sizeFor(m.m); cursor.keys == nil {
		cursor.keys, cursor.values = reflect.MakeSlice(m.keys, size, size).Interface(), reflect.MakeSlice(m.values, size, size).Interface()
	}
	n, err := cursor.read(m.m)
	if end, err = cursor.after(m.name, err); err == nil {
		fn(stringsOf(reflect.ValueOf(cursor.keys), n), stringsOf(reflect.ValueOf(cursor.values), n))
	}
	return end, err
}

// Put implements Map.
func (m *BytesMap) Put(keys, values []string) (int, error) {
	done := 0
	for done < len(keys) {
		end := min(done+bpfmap.BatchRows, len(keys))
		n, err := m.m.BatchUpdate(arraysOf(m.keys, keys[done:end]), arraysOf(m.values, values[done:end]), &ebpf.BatchOptions{ElemFlags: uint64(ebpf.UpdateAny)})
		done += n
		if err != nil {
			return done, bpfmap.PutError(m.name, err)
		}
	}
	return done, nil
}

// Delete implements Map.
func (m *BytesMap) Delete(keys []string) error {
	return bpfmap.DeleteBatches(m.name, keys, func(batch []string) (int, error) { return m.m.BatchDelete(arraysOf(m.keys, batch), nil) })
}

// stringsOf copies the first arrays of a slice. The strings share one allocation.
func stringsOf(arrays reflect.Value, n int) []string {
	size := arrays.Type().Elem().Len()
	all := string(unsafe.Slice((*byte)(arrays.UnsafePointer()), n*size))
	out := make([]string, n)
	for i := range out {
		out[i] = all[i*size : (i+1)*size]
	}
	return out
}

func arraysOf(slice reflect.Type, from []string) any {
	out := reflect.MakeSlice(slice, len(from), len(from))
	for i, s := range from {
		copy(out.Index(i).Bytes(), s)
	}
	return out.Interface()
}

// plainMapsOf returns the maps that projections describes as plain. It panics if the
// programs define them differently, because both are parts of one binary.
func plainMapsOf(o *bpf.Objects) (out []Map[string, string]) {
	all := o.Maps()
	for _, p := range projections.PlainMaps() {
		m, ok := all[p.Name()]
		if !ok {
			panic("map " + p.Name() + " is described, but not in bpf/include/maps/maps.h, or no program uses it")
		}
		if key, value := p.Sizes(); key != int(m.KeySize()) || value != int(m.ValueSize()) {
			panic(fmt.Sprintf("map %s: keys and values have %d and %d bytes in C, %d and %d in Go", p.Name(), m.KeySize(), m.ValueSize(), key, value))
		}
		out = append(out, NewBytesMap(p.Name(), m))
	}
	return out
}

// plainChange contains the differences in a plain map.
type plainChange struct {
	Changes
	keys, values []string // of new and changed rows
	gone         []string
}

func comparePlain(have, want map[string]string) (c plainChange) {
	for k, v := range want {
		switch old, ok := have[k]; {
		case !ok:
			c.Added++
		case old != v:
			c.Updated++
		default:
			continue
		}
		c.keys, c.values = append(c.keys, k), append(c.values, v)
	}
	c.gone = unwanted(have, want)
	c.Deleted = len(c.gone)
	return c
}

func plainChangeOf(d *projections.Changes[string, string]) plainChange {
	c := plainChange{Changes: countChanges(d), gone: keysOf(d.Removed)}
	for _, rows := range [][]*projections.Row[string, string]{d.Added, d.Changed} {
		for _, r := range rows {
			c.keys, c.values = append(c.keys, r.Key), append(c.values, r.Value)
		}
	}
	return c
}

// plainOrder returns the indexes of the plain maps in the order in which rows are added:
// first those to write before the maps of endpoints, addresses and policy, then those to
// write after them.
func plainOrder() (before, after []int) {
	all := projections.PlainMaps()
	for i := range all {
		if all[i].Order() <= 0 {
			before = append(before, i)
		} else {
			after = append(after, i)
		}
	}
	for _, is := range [][]int{before, after} {
		slices.SortStableFunc(is, func(a, b int) int { return cmp.Compare(all[a].Order(), all[b].Order()) })
	}
	return before, after
}

func (w *writer) putPlain(c *change, maps []int) error {
	for _, i := range maps {
		if err := putRows(w, w.Plain[i], w.have.plain[i], c.plain[i].keys, c.plain[i].values); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) deletePlain(c *change, maps []int) error {
	for _, i := range slices.Backward(maps) {
		if err := removeRows(w, w.Plain[i], w.have.plain[i], c.plain[i].gone); err != nil {
			return err
		}
	}
	return nil
}

// fitPlain checks that the maps have room for the new rows beside the old ones.
func fitPlain(m Maps, have *rows, c *change) error {
	var errs []error
	for i, p := range m.Plain {
		errs = append(errs, fitCount(p.Name(), p.MaxEntries(), len(have.plain[i])+c.plain[i].Added))
	}
	return errors.Join(errs...)
}

var (
	_ Map[string, string]     = (*BytesMap)(nil)
	_ scanner[string, string] = (*BytesMap)(nil)
)
