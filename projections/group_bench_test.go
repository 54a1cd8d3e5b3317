package projections_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
	"github.com/varve-net/varve/projections"
)

// BenchmarkCIDRGroup adds the last range to a group that a policy uses, or removes it. It reports the time of each step
// for one range of the group, which should not depend on the size.
func BenchmarkCIDRGroup(b *testing.B) {
	all := gencluster.Dimensions()
	d := all[slices.IndexFunc(all, func(d gencluster.Dimension) bool { return d.Name == "ranges of a group" })]
	for _, size := range []int{1000, 4000, 8000, 32768} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			g, err := gencluster.Base()
			if err == nil {
				err = d.Grow(g, 0, size-1)
			}
			if err != nil {
				b.Fatal(err)
			}
			p := projections.New(gencluster.Node)
			tables, _ := update(b, p, g)
			manifests, took := []string{d.Manifest(1, size), d.Manifest(1, size-1)}, map[string]time.Duration{}
			for n := 0; b.Loop(); n++ {
				began := time.Now()
				done := func(step string, err error) {
					if err != nil {
						b.Fatal(err)
					}
					took[step] += time.Since(began)
					began = time.Now()
				}
				set, _, err := policy.Parse("", []byte(manifests[n%2]), policy.Options{})
				done("parse", err)
				view := g.State.View()
				advise.Warnings(view, set)
				change := projections.Change{View: view, Set: view.PoliciesAfter(set)}
				_, _, err = tables.NeedAfter(change, 0, func(projections.Need) bool { return true })
				done("check", err)
				done("state", g.SetParsed(set))
				tables, _, err = p.Update(g.State.View())
				done("tables", err)
			}
			for step, sum := range took {
				b.ReportMetric(float64(sum.Nanoseconds())/float64(b.N*size), step+"-ns/range")
			}
		})
	}
}
