package projections_test

import (
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

func generated(b *testing.B, c gencluster.Config) *gencluster.Cluster {
	b.Helper()
	g, err := gencluster.New(c)
	if err != nil {
		b.Fatal(err)
	}
	return g
}

func update(b *testing.B, p *projections.Projection, g *gencluster.Cluster) (*projections.Tables, projections.Delta) {
	b.Helper()
	t, d, err := p.Update(g.State.View())
	if err != nil {
		b.Fatal(err)
	}
	return t, d
}

func reportRows(b *testing.B, t *projections.Tables) {
	b.Helper()
	b.ReportMetric(float64(t.IPCache.Len()), "ipcache-rows")
	b.ReportMetric(float64(t.Classes.Len()), "class-rows")
	b.ReportMetric(float64(t.Policy.Len()), "policy-rows")
}

// each calls prepare and then measures Update, again and again, and reports the spread.
func each(b *testing.B, g *gencluster.Cluster, prepare func(n int) error) {
	b.Helper()
	p := projections.New(gencluster.Node)
	update(b, p, g)
	var took []time.Duration
	rows, n := 0, 0
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		if err := prepare(n); err != nil {
			b.Fatal(err)
		}
		n++
		b.StartTimer()
		began := time.Now()
		_, d := update(b, p, g)
		took = append(took, time.Since(began))
		if d.From == nil {
			b.Fatal("the tables were built from scratch")
		}
		rows += d.Len()
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Nanoseconds())/1e3, "p50-us")
	b.ReportMetric(float64(took[len(took)*99/100].Nanoseconds())/1e3, "p99-us")
	b.ReportMetric(float64(rows)/float64(n), "rows")
}

func BenchmarkUpdate(b *testing.B) {
	b.Run("full", func(b *testing.B) {
		g := generated(b, gencluster.Typical())
		b.ReportAllocs()
		var t *projections.Tables
		for b.Loop() {
			t, _ = update(b, projections.New(gencluster.Node), g)
		}
		reportRows(b, t)
	})
	b.Run("scratch", func(b *testing.B) {
		g := generated(b, gencluster.Typical())
		b.ReportAllocs()
		for b.Loop() {
			if _, err := projections.Build(g.State.View(), gencluster.Node); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("policy", func(b *testing.B) {
		g := generated(b, gencluster.Typical())
		each(b, g, func(n int) error { return g.SetPolicies(gencluster.OnePolicy(n%110, n%30000)) })
	})
	b.Run("identity", func(b *testing.B) {
		g := generated(b, gencluster.Typical())
		each(b, g, func(n int) error { return g.AddPod(n%500, 1000+n, "node01") })
	})
	b.Run("namespace", func(b *testing.B) {
		c := gencluster.Typical()
		c.Namespaces, c.Pods = 10, 1000
		g := generated(b, c)
		each(b, g, func(n int) error { return g.Relabel(3, map[string]string{"team": []string{"team4", "team5"}[n%2]}) })
	})
}

func BenchmarkAdversary(b *testing.B) {
	adversary := func(b *testing.B) *gencluster.Cluster {
		c := gencluster.Typical()
		c.LocalPods = 10
		g := generated(b, c)
		if err := g.SetPolicies(gencluster.Adversary(1000)); err != nil {
			b.Fatal(err)
		}
		return g
	}
	b.Run("full", func(b *testing.B) {
		g := adversary(b)
		b.ReportAllocs()
		var t *projections.Tables
		for b.Loop() {
			t, _ = update(b, projections.New(gencluster.Node), g)
		}
		reportRows(b, t)
	})
	b.Run("identity", func(b *testing.B) {
		g := adversary(b)
		each(b, g, func(n int) error { return g.AddPod(n%500, 1000+n, "node01") })
	})
	b.Run("policy", func(b *testing.B) {
		g := adversary(b)
		each(b, g, func(n int) error { return g.SetPolicies(gencluster.OnePolicy(n%10, n%30000)) })
	})
}

// BenchmarkCrowdedPod adds a policy to a pod that has 10,000.
func BenchmarkCrowdedPod(b *testing.B) {
	const many = 10_000
	g, err := gencluster.Base()
	policies := gencluster.Dimensions()[0]
	if err == nil {
		err = policies.Grow(g, 0, many)
	}
	if err != nil {
		b.Fatal(err)
	}
	b.Run("preflight", func(b *testing.B) {
		tables, _ := update(b, projections.New(gencluster.Node), g)
		set, _, err := policy.Parse("", []byte(policies.Manifest(many, many+1)), policy.Options{})
		for b.ReportAllocs(); err == nil && b.Loop(); {
			_, _, err = tables.NeedAfter(projections.Change{View: g.State.View(), Set: set}, 0, func(projections.Need) bool { return true })
		}
		if err != nil {
			b.Fatal(err)
		}
	})
	b.Run("update", func(b *testing.B) {
		each(b, g, func(n int) error { return policies.Grow(g, many+n, many+n+1) })
	})
}
