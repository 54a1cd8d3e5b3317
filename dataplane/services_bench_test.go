package dataplane

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/projections"
)

// BenchmarkServices measures the cost of services for an agent, with maps in the kernel.
func BenchmarkServices(b *testing.B) {
	ctx := context.Background()
	cluster := func(b *testing.B, services, backends int, outside bool) *gencluster.Cluster {
		g, err := gencluster.New(gencluster.Config{Nodes: 2})
		if err != nil {
			b.Fatal(err)
		}
		for n := range services {
			if err := g.AddService(n, backends, outside); err != nil {
				b.Fatal(err)
			}
		}
		return g
	}
	// From the state to complete maps, as when an agent starts: with empty maps, and with
	// maps that another agent has left in the right state.
	b.Run("10000 with 10 backends", func(b *testing.B) {
		g := cluster(b, 10000, 10, false)
		w := newNode(b, nil)
		for b.Loop() {
			for _, metric := range []string{"anew-ms", "again-ms"} {
				began := time.Now()
				tables, _, err := projections.New(gencluster.Node).Update(g.State.View())
				if err != nil {
					b.Fatal(err)
				}
				w.Forget()
				if _, err := w.sync(ctx, tables, nil); err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(float64(time.Since(began).Milliseconds()), metric)
			}
		}
		var memory uint64
		for _, name := range []string{"frontends", "backends", "sets", "slots"} {
			info, err := w.objs.Maps()[name].Info()
			if err != nil {
				b.Fatal(err)
			}
			bytes, _ := info.Memlock()
			memory += bytes
		}
		b.ReportMetric(float64(memory)/1e6, "kernel-MB")
	})
	// From the event to the last write.
	oneOfMany := func(b *testing.B, maglev bool) {
		g := cluster(b, 1, 10000, maglev)
		w := newNode(b, nil)
		if maglev {
			const places = 65521
			x, err := w.objs.LoadUplinks(places, false)
			if err != nil {
				b.Fatal(err)
			}
			defer x.Close()
			if err := w.syncer.useMaglev(NewBytesMap("maglev", x.Maglev()), nil, places); err != nil {
				b.Fatal(err)
			}
		}
		p := projections.New(gencluster.Node)
		var took []time.Duration
		change := func() {
			tables, delta, err := p.Update(g.State.View())
			if err == nil {
				_, err = w.Enforce(ctx, tables, delta, nil)
			}
			if err != nil {
				b.Fatal(err)
			}
		}
		change()
		for n := 0; b.Loop(); n++ {
			if err := w.Clean(); err != nil {
				b.Fatal(err)
			}
			began := time.Now()
			if err := g.Backends(0, 7, listed-1+n%2); err != nil {
				b.Fatal(err)
			}
			change()
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-us")
		b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-us")
	}
	b.Run("one backend of 10000", func(b *testing.B) { oneOfMany(b, false) })
	b.Run("one backend of 10000 by Maglev", func(b *testing.B) { oneOfMany(b, true) })
}

const listed = 100 // number of backends in a list of gencluster
