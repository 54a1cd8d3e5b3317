package fsm

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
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
			pool.Created = log.Revision(rapid.IntRange(255, 257).Draw(t, "created"))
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
			checkPoolIndexes(t, &s.tables)
		}
	})
}

// checkPoolIndexes compares the order of the pools, the pool of each address and the spans with a look at every pool.
func checkPoolIndexes(t *rapid.T, state *tables) {
	pools := slices.Collect(state.edgeObjects(eventpb.EdgeKind_ADDRESS_POOL))
	slices.SortStableFunc(pools, func(a, b *VIPConfig) int { return cmp.Compare(a.Created, b.Created) })
	sameRow := func(a, b *VIPConfig) bool { return a.Set == b.Set }
	if got := slices.Collect(state.oldestPools()); !slices.EqualFunc(got, pools, sameRow) {
		t.Fatalf("the pools by age are %v, want %v", got, pools)
	}
	for _, format := range []string{"192.0.2.%d", "2001:db8::%d"} {
		var a netip.Addr
		var span vip.Range
		for i := range 40 {
			a = netip.MustParseAddr(fmt.Sprintf(format, i))
			want := poolContaining(pools, a)
			if got := state.poolAt(a); got != want {
				t.Fatalf("%s is in %v, want %v", a, got, want)
			}
			if want != nil {
				span = vip.Range{First: cmp.Or(span.First, a), Last: a}
			}
		}
		got, ok := state.poolSpan(a)
		if ok != span.First.IsValid() || (ok && got != span) {
			t.Fatalf("the pools span %v (%t), want %v", got, ok, span)
		}
	}
}

func poolContaining(pools []*VIPConfig, a netip.Addr) *VIPConfig {
	for _, pool := range pools {
		if slices.ContainsFunc(pool.ranges, func(r vip.Range) bool { return r.Contains(a) }) {
			return pool
		}
	}
	return nil
}

// BenchmarkOneMorePool adds and deletes a pool beside many others, while a service waits for an address.
func BenchmarkOneMorePool(b *testing.B) {
	for _, n := range []int{100, 16000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			f := newFold(b)
			for i := range n {
				f.ok(setPool(fmt.Sprint("p", i), fmt.Sprintf("198.18.%d.%d", i/256, i%256)))
			}
			f.ok(balanced("waiting", annotate("ips", "203.0.113.1")))
			for b.Loop() {
				f.ok(setPool("one-more", "192.0.2.1"), deletePool("one-more"))
			}
		})
	}
}
