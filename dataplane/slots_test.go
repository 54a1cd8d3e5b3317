package dataplane

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// TestSlots changes backends at random. After each change, the slots of a set must contain
// each backend of its lowest tier once, and only a few rows may be written.
func TestSlots(t *testing.T) {
	key := func(set uint64, n int) string {
		k := make([]byte, 32)
		binary.LittleEndian.PutUint64(k, set)
		k[setBytes] = byte(n)
		return string(k)
	}
	random := rand.New(rand.NewPCG(1, 2))
	tiers := []byte{0, 2, 2, 2, 3, abi.TierKept}
	d, backends := slotTables{}, map[string]string{}
	have := slotEdit{map[string]string{}, map[string]string{}}
	for round := range 2000 {
		var keys, values, gone []string
		for range 1 + random.IntN(4) {
			k := key(uint64(random.IntN(3)), random.IntN(12))
			if slices.Contains(keys, k) || slices.Contains(gone, k) {
				continue
			}
			if _, there := backends[k]; there && random.IntN(2) == 0 {
				gone = append(gone, k)
				delete(backends, k)
				continue
			}
			v := string([]byte{tiers[random.IntN(len(tiers))], byte(random.IntN(2)), 7: 0})
			keys, values, backends[k] = append(keys, k), append(values, v), v
		}
		e := d.update(keys, values, gone)
		for _, m := range []struct{ have, edited map[string]string }{{have.sets, e.sets}, {have.slots, e.slots}} {
			maps.Copy(m.have, m.edited)
			maps.DeleteFunc(m.have, func(_, v string) bool { return v == "" })
		}
		slots := 0
		for set := range uint64(3) {
			name := string(binary.LittleEndian.AppendUint64(nil, set))
			lowest, want := abi.TierKept, map[string]bool{}
			for k, v := range backends {
				if k[:setBytes] == name && v[0] < lowest {
					lowest = v[0]
				}
			}
			for k, v := range backends {
				if k[:setBytes] == name && v[0] == lowest && lowest != abi.TierKept {
					want[k[setBytes:setBytes+slotBytes]+v[1:2]] = true
				}
			}
			count := 0
			if v, ok := have.sets[name]; ok {
				if count = int(binary.LittleEndian.Uint32([]byte(v))); v[4] != lowest || count == 0 {
					t.Fatalf("round %d, set %d: %x, want tier %d", round, set, v, lowest)
				}
			}
			got := map[string]bool{}
			for i := range count {
				got[have.slots[slotKey(name, i)][:slotBytes+1]] = true
			}
			if !maps.Equal(got, want) || count != len(want) {
				t.Fatalf("round %d, set %d: %d slots have %v, want %v", round, set, count, got, want)
			}
			slots += count
		}
		if len(have.slots) != slots {
			t.Fatalf("round %d: %d slots are left over", round, len(have.slots)-slots)
		}
	}
}

// If one of many backends is added or removed, two rows change, and a third one if that
// leaves a hole.
func TestSlotsChangeFewRows(t *testing.T) {
	d := slotTables{}
	key := func(n uint32) string {
		k := make([]byte, 32)
		binary.LittleEndian.PutUint32(k[setBytes:], n)
		return string(k)
	}
	value := string([]byte{2, 7: 0})
	var keys, values []string
	for i := range uint32(10_000) {
		keys, values = append(keys, key(i)), append(values, value)
	}
	d.update(keys, values, nil)
	if e := d.update(nil, nil, keys[:1]); len(e.slots)+len(e.sets) != 3 {
		t.Errorf("removing one backend changed %d rows", len(e.slots)+len(e.sets))
	}
	if e := d.update(keys[:1], values[:1], nil); len(e.slots)+len(e.sets) != 2 {
		t.Errorf("adding one backend changed %d rows", len(e.slots)+len(e.sets))
	}
}
