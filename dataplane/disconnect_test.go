package dataplane

import (
	"testing"
	"unsafe"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/projections"
)

// Connections to a backend outside of the cluster must stay while another service uses it.
func TestABackendOfTwoServices(t *testing.T) {
	key := func(set uint64) string {
		k := abi.BackendKey{Set: set, Addr: abi.Addr{15: 5}, PortBE: [2]byte{0, 80}, Protocol: 6}
		return string(unsafe.Slice((*byte)(unsafe.Pointer(&k)), unsafe.Sizeof(k)))
	}
	s := NewSyncer(NewMemoryMaps(16))
	if _, err := s.Enforce(t.Context(), new(projections.Tables), projections.Delta{}, nil); err != nil {
		t.Fatal(err)
	}
	s.have.plain[backendsIndex][key(1)], s.have.plain[backendsIndex][key(2)] = "", ""
	for set, want := range []int{0, 1} {
		removed := key(uint64(set + 1))
		delete(s.have.plain[backendsIndex], removed)
		if err := s.release([]string{removed}); err != nil {
			t.Fatal(err)
		}
		if gone, err := s.goneBackends(); err != nil || len(gone) != want {
			t.Errorf("without service %d: %d backends are gone, want %d; %v", set+1, len(gone), want, err)
		}
	}
}
