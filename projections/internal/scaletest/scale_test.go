// Package scaletest counts what projections allocate. It is apart from their other tests, because those add a map
// that is computed anew at each change.
package scaletest

import (
	"runtime"
	"testing"

	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/projections"
)

// allocated returns how many bytes fn allocates. No other test may run meanwhile.
func allocated(t *testing.T, fn func() error) float64 {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if err := fn(); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	return float64(after.TotalAlloc - before.TotalAlloc)
}

type costs struct{ build, all, one float64 }

func costsOf(t *testing.T, d gencluster.Dimension, size int) (c costs) {
	t.Helper()
	g, err := gencluster.Base()
	if err != nil {
		t.Fatal(err)
	}
	p := projections.New(gencluster.Node)
	update := func() error { _, _, err := p.Update(g.State.View()); return err }
	allocated(t, update)
	allocated(t, func() error { return d.Grow(g, 0, size) })
	c.all = allocated(t, update)
	allocated(t, func() error { return d.Grow(g, size, size+1) })
	c.one = allocated(t, update)
	c.build = allocated(t, func() error { _, err := projections.Build(g.State.View(), gencluster.Node); return err })
	return c
}

// Ten times the items may cost ten times as much, with room for maps and slices that grow in steps. The id of a
// table is in each of its rows, so a changed policy costs as much as the table. Any other change must cost the same.
func TestCostGrowsWithTheChange(t *testing.T) {
	for _, d := range gencluster.Dimensions() {
		t.Run(d.Name, func(t *testing.T) {
			few, many := costsOf(t, d, 100), costsOf(t, d, 1000)
			check := func(what string, few, many, limit float64) {
				if many > limit*few {
					t.Errorf("%s allocates %.0f bytes with 100, and %.0f with 1,000; want at most %g times as much", what, few, many, limit)
				}
			}
			check("Build", few.build, many.build, 20)
			check("an update for all", few.all, many.all, 20)
			if d.Manifest != nil {
				check("one more", few.one, many.one, 20)
			} else {
				check("one more", few.one, many.one, 3)
			}
		})
	}
}
