package fsm

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/log/eventpb"
)

// The index must find the same overlaps as a comparison with every block.
func TestIndexOfBlocks(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := New("default")
		for range 30 {
			set := &eventpb.EdgeSet{
				Ref:  &eventpb.EdgeRef{Kind: eventpb.EdgeKind_ADDRESS_POOL, Name: rapid.StringMatching("[a-c]{1,2}").Draw(t, "name")},
				Pool: new(eventpb.AddressPool),
			}
			for range rapid.IntRange(0, 3).Draw(t, "blocks") {
				format, first := rapid.SampledFrom([]string{"192.0.2.%d", "2001:db8::%d"}).Draw(t, "family"), rapid.IntRange(1, 30).Draw(t, "first")
				last := first + rapid.IntRange(0, 8).Draw(t, "more")
				set.Pool.Blocks = append(set.Pool.Blocks, &eventpb.AddressBlock{Start: fmt.Sprintf(format, first), Stop: fmt.Sprintf(format, last)})
			}
			pool, err := edgeRow(set)
			if err != nil { // its own blocks overlap
				_ = s.edgeDeleted(new(change), &eventpb.EdgeDeleted{Ref: set.Ref}) // it may not exist
				continue
			}
			conflict := s.poolConflictWith(&pool, false, true)
			if got := s.overlapsPools(&pool); got != (conflict != nil) {
				t.Fatalf("%v: the index says %t, but the conflict is %v", set, got, conflict)
			}
			s.putEdge(pool) // as in a restore
			found := s.overlappingPools()
			for p := range s.edgeObjects(eventpb.EdgeKind_ADDRESS_POOL) {
				if want := s.poolConflictWith(p, false, true); found[p.String()] != (want != nil) {
					t.Fatalf("%s: the index finds %v, but the conflict is %v", p, found, want)
				}
			}
			if conflict != nil {
				_ = s.edgeDeleted(new(change), &eventpb.EdgeDeleted{Ref: set.Ref}) // it was just stored
			}
		}
	})
}
