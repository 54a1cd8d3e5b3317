package dataplane

import (
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane/internal/bpfmap"
)

// Whatever changes between two scans, the second one has the same rows as a plain reading.
func TestRepeatedScansSeeEveryChange(t *testing.T) {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 8, ValueSize: 4, MaxEntries: 5000, Flags: unix.BPF_F_NO_PREALLOC})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	counts := kernelTellsMapMemory(t) // otherwise each scan reads the whole map
	kernel, random, cursor, short := NewKernelMap[uint64, uint32]("test", m), rand.New(rand.NewPCG(1, 2)), new(scanCursor), 0
	for round := range 2000 {
		for range random.IntN(4) { // also a swap of two keys, which keeps the count
			if key := random.Uint64N(32); random.IntN(2) == 0 {
				_ = m.Delete(key) // it may be missing
			} else if err := m.Put(key, random.Uint32()); err != nil {
				t.Fatal(err)
			}
		}
		want, err := kernel.Rows(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		rows, ok := bpfmap.CountRows(m)
		miscounts := ok && rows != len(want)
		if (counts && !ok) || miscounts {
			t.Fatalf("round %d: the kernel counts %d rows (%t), want %d", round, rows, ok, len(want))
		}
		got := map[uint64]uint32{}
		cursor.rewind()
		end, err := kernel.scan(cursor, func(keys []uint64, values []uint32) {
			for i, k := range keys {
				got[k] = values[i]
			}
		})
		if !end || err != nil || !maps.Equal(got, want) {
			t.Fatalf("round %d: got %v, %t, %v; want %v", round, got, end, err, want)
		}
		if cursor.lookUpAgain(m) {
			short++
		}
	}
	if counts && short < 1000 {
		t.Errorf("look-ups could replace only %d scans", short)
	}
}
