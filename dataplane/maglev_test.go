package dataplane

import (
	"fmt"
	"slices"
	"testing"
)

// owners returns the backend of each place.
func owners(backends []string, places int) []string {
	out := make([]string, places)
	for place, i := range maglevTable(backends, places) {
		out[place] = backends[i]
	}
	return out
}

func manyBackends(count int) []string {
	out := make([]string, count)
	for i := range out {
		out[i] = fmt.Sprintf("backend %d", i)
	}
	return out
}

// moved returns the share of places whose backend has changed although it still exists.
func moved(before, after []string, gone string) float64 {
	n := 0
	for place, b := range before {
		if b != gone && b != after[place] {
			n++
		}
	}
	return float64(n) / float64(len(before))
}

func TestSpread(t *testing.T) {
	const places = 16381
	backends := manyBackends(100)
	before := owners(backends, places)
	share := map[string]int{}
	for _, b := range before {
		share[b]++
	}
	for _, b := range backends {
		if most := places/len(backends) + 1; share[b] < most-1 || share[b] > most {
			t.Errorf("%s has %d of %d places", b, share[b], places)
		}
	}
	turned := slices.Clone(backends)
	slices.Reverse(turned)
	if !slices.Equal(owners(turned, places), before) {
		t.Error("the backend of a place depends on the order of the backends")
	}
	if m := moved(before, owners(backends[1:], places), backends[0]); m > 0.03 {
		t.Errorf("%.1f%% of the places moved, though their backend stays", 100*m)
	}
}

// BenchmarkMaglev measures the cost of removing one of many backends, and how many
// connections to the others would move.
func BenchmarkMaglev(b *testing.B) {
	for _, count := range []int{10, 100, 1000, 10000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			backends := manyBackends(count)
			before := owners(backends, 65521)
			var after []string
			for b.Loop() {
				after = owners(backends[1:], 65521)
			}
			b.ReportMetric(100*moved(before, after, backends[0]), "%moved")
		})
	}
}
