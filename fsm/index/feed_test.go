package index_test

import (
	"maps"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/testkit/genhistory"
)

func TestNodeFeedLeadsToTheNodesOfEachView(t *testing.T) {
	t.Parallel()
	left := 0
	for seed := range uint64(4) {
		h, err := genhistory.EveryKind(seed, 600)
		if err != nil {
			t.Fatal(err)
		}
		var feed index.NodeFeed
		got := map[string]*fsm.Node{}
		follow := func(was, is *fsm.Node) {
			if was != nil {
				if got[was.Name] != was {
					t.Fatalf("seed %d: was %v, but the feed had given %v", seed, was, got[was.Name])
				}
				delete(got, was.Name)
			}
			if is == nil {
				left++
			} else {
				got[is.Name] = is
			}
		}
		for _, view := range append(h.Views, h.Views[len(h.Views)/2], h.Views[0]) { // no journal leads to the last two
			feed.Follow(view, follow)
			want := map[string]*fsm.Node{}
			for n := range view.AllNodes() {
				if !n.Left {
					want[n.Name] = n
				}
			}
			if !maps.EqualFunc(got, want, func(a, b *fsm.Node) bool { return a.Revision == b.Revision }) {
				t.Fatalf("seed %d, revision %d: %v, want %v", seed, view.Revision(), got, want)
			}
		}
	}
	if left == 0 {
		t.Error("no node went, so the test proves little")
	}
}
