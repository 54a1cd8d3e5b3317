package workload

import (
	"cmp"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/gencluster"
)

func TestLocalEndpointsAreFollowed(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g, change := gencluster.Small(t)
		l := NewLocal(gencluster.Node)
		older := g.State.View()
		for range rapid.IntRange(1, 12).Draw(t, "rounds") {
			for range rapid.IntRange(0, 3).Draw(t, "batch") {
				if err := change(); err != nil {
					t.Fatal(err)
				}
			}
			view := g.State.View()
			if rapid.IntRange(0, 5).Draw(t, "back") == 0 {
				view = older
			}
			var want []*fsm.Endpoint
			for e := range view.Endpoints() {
				if e.Node == gencluster.Node {
					want = append(want, e)
				}
			}
			slices.SortFunc(want, func(a, b *fsm.Endpoint) int { return cmp.Compare(a.ID, b.ID) })
			if got := l.Of(view); !slices.Equal(got, want) {
				t.Fatalf("%d local endpoints, want %d: %v, %v", len(got), len(want), got, want)
			}
		}
	})
}
