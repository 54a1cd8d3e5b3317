package dataplane

import (
	"errors"
	"reflect"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/dataplane/internal/bpfmap"
)

// bucketsPerLookup is how many empty buckets a batch passes in the time of one look-up.
const bucketsPerLookup = 256

// read reads the next batch into c.keys and c.values, as BatchLookup does. If the scan before has found few rows in a
// large map, it looks up their keys instead. That is the whole map if it has just as many rows.
func (c *scanCursor) read(m *ebpf.Map) (n int, err error) {
	first, whole := !c.midway, c.whole
	c.midway, c.whole = true, false
	if first && whole && c.lookUpAgain(m) {
		c.whole = true
		return c.rows, ebpf.ErrKeyNotExist
	}
	c.rows, err = m.BatchLookup(&c.at, c.keys, c.values, nil)
	c.whole = first && errors.Is(err, ebpf.ErrKeyNotExist)
	return c.rows, err
}

// lookUpAgain reads the values of c.keys, and reports whether the map has exactly these keys.
func (c *scanCursor) lookUpAgain(m *ebpf.Map) bool {
	if c.rows*bucketsPerLookup > int(m.MaxEntries()) {
		return false
	}
	if rows, ok := bpfmap.CountRows(m); !ok || rows != c.rows {
		return false
	}
	keys, values := reflect.ValueOf(c.keys), reflect.ValueOf(c.values)
	for i := range c.rows {
		if m.Lookup(keys.Index(i).Addr().UnsafePointer(), values.Index(i).Addr().UnsafePointer()) != nil {
			return false
		}
	}
	return true
}

// rewind lets the next read begin at the start of the map.
func (c *scanCursor) rewind() { c.at, c.midway = ebpf.MapBatchCursor{}, false }
