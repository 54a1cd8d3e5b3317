package dataplane

import (
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
)

func TestARowThatNoProgramFindsCountsAsMissing(t *testing.T) {
	t.Parallel()
	raw, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 24, ValueSize: 16, MaxEntries: 8})
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	for _, key := range [][24]byte{{1}, {0: 2, 23: 0x80}} {
		if err := raw.Put(key, [16]byte{}); err != nil {
			t.Fatal(err)
		}
	}
	m := NewKernelMap[abi.PolicyKey, abi.PolicyValue]("policy", raw)
	rows, err := m.Rows(t.Context())
	if _, has := rows[abi.PolicyKey{Table: 1}]; err != nil || len(rows) != 1 || !has {
		t.Errorf("rows %v: %v", rows, err)
	}
	_, err = m.scan(new(scanCursor), func(keys []abi.PolicyKey, _ []abi.PolicyValue) {
		if len(keys) != 1 || keys[0].Table != 1 {
			t.Errorf("a check for drift reads %v", keys)
		}
	})
	if err != nil {
		t.Error(err)
	}
}
