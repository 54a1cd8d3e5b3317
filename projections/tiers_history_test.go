package projections

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/testkit/gentiers"
)

// Updates equal Build while policies of all tiers, pods, nodes and their labels change.
func TestUpdatesEqualBuildWithTiers(t *testing.T) {
	t.Parallel()
	gentiers.Check(t, 3, func(t *rapid.T) {
		c, p := gentiers.Draw(t), New(gentiers.Nodes[0])
		var model modelRows
		for range 4 + rapid.IntRange(0, 8).Draw(t, "rounds") {
			want, err := Build(c.State.View(), gentiers.Nodes[0])
			if err != nil {
				t.Fatal(err)
			}
			got, delta, err := p.Update(c.State.View())
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%s", c)
			sameTables(tbOf(t), want, got)
			model.apply(tbOf(t), got, &delta)
			if now := rowsOf(got); !now.equal(&model) {
				t.Fatal("the deltas do not lead to the present tables")
			}
			liveOf(p).checkNoLeaks(tbOf(t))
			for range rapid.IntRange(1, 3).Draw(t, "batch") {
				c.Change()
			}
		}
	})
}
