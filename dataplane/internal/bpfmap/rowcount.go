package bpfmap

import (
	"bytes"
	"fmt"
	"math/bits"
	"strconv"
	"sync"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// This file counts the rows of a BPF hash map without reading it. Reading takes time for each bucket, also in an
// empty map.
//
// Since Linux 6.4, memlock in a map's fdinfo is a constant, some bytes for each bucket, and some for each row that a map
// without preallocation has (htab_map_mem_usage in kernel/bpf/hashtab.c). Small maps show the three numbers.

// cost has the bytes of an empty map with one bucket, of each further bucket, and of each row. Zero: unknown.
type cost struct{ empty, bucket, row int }

var costs sync.Map // by the sizes of key and value

// CountRows returns the number of rows. ok is false if the kernel does not tell it for this map.
func CountRows(m *ebpf.Map) (rows int, ok bool) {
	if m.Type() != ebpf.Hash || m.Flags() != unix.BPF_F_NO_PREALLOC {
		return 0, false
	}
	sizes := [2]uint32{m.KeySize(), m.ValueSize()}
	known, found := costs.Load(sizes)
	if !found {
		known = measure(m.KeySize(), m.ValueSize())
		costs.Store(sizes, known)
	}
	c := known.(cost)
	if c.row <= 0 {
		return 0, false
	}
	buckets := 1 << bits.Len32(m.MaxEntries()-1)
	rest := memlock(m) - c.empty - (buckets-1)*c.bucket
	return rest / c.row, rest >= 0 && rest%c.row == 0
}

func measure(key, value uint32) cost {
	var empty, full [3]int // for 1, 2 and 4 buckets
	for i := range empty {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: key, ValueSize: value, MaxEntries: 1 << i, Flags: unix.BPF_F_NO_PREALLOC})
		if err != nil {
			return cost{}
		}
		empty[i] = memlock(m)
		if m.Put(make([]byte, key), make([]byte, value)) == nil {
			full[i] = memlock(m)
		}
		m.Close()
	}
	c := cost{empty: empty[0], bucket: empty[1] - empty[0], row: full[0] - empty[0]}
	isLinear := empty[2] == c.empty+3*c.bucket && full[1] == empty[1]+c.row && full[2] == empty[2]+c.row
	if c.empty <= 0 || !isLinear {
		return cost{} // this kernel calculates in another way
	}
	return c
}

// memlock returns the bytes of a map, or -1. The library's Info takes several times as long.
func memlock(m *ebpf.Map) int {
	fd, err := unix.Open(fmt.Sprint("/proc/self/fdinfo/", m.FD()), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	defer unix.Close(fd)
	var text [512]byte
	n, err := unix.Read(fd, text[:])
	if err != nil {
		return -1
	}
	_, rest, _ := bytes.Cut(text[:n], []byte("\nmemlock:\t"))
	line, _, whole := bytes.Cut(rest, []byte("\n"))
	size, err := strconv.Atoi(string(line))
	if err != nil || !whole {
		return -1
	}
	return size
}
