package projections

import (
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/policy"
)

// NeedAfter returns the number of rows in the union of old and new tables. If fits accepts
// a cheaper upper bound, that bound must be at least as high.
func TestTheNeedIsTheUnionOfBothTables(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawCluster(t)
		current, err := build(w.input, "one")
		if err != nil {
			t.Fatal(err)
		}
		var set []*policy.Policy
		after := w.input
		after.policies = nil
		drawn := drawPolicies(t)
		for _, p := range drawn {
			set = append(set, p.Policy)
		}
		after.policies = append(after.policies, drawn...)
		if len(drawn) < len(w.input.policies) { // they replace policies with the same names
			after.policies = append(after.policies, w.input.policies[len(drawn):]...)
		}
		next, err := build(after, "one")
		if err != nil {
			t.Fatal(err)
		}
		want, ranges := current.needWith(next)

		exact, _, err := needAfter(current, w.input, set, func(Need) bool { return false })
		if err != nil || !maps.Equal(exact, want) {
			t.Fatalf("need %+v, want %+v (%v)", exact, want, err)
		}
		bound := Need{}
		quick, _, err := needAfter(current, w.input, set, func(n Need) bool { bound = n; return true })
		if err != nil {
			t.Fatal(err)
		}
		bounded := len(bound) > 0
		if !bounded && (ranges > 0 || !maps.Equal(quick, want)) {
			t.Fatalf("need %+v, want %+v", quick, want)
		}
		if bounded && (bound["policy"] < want["policy"] || bound["classes"] < want["classes"] || bound["ipcache_lpm"] != want["ipcache_lpm"]) {
			t.Fatalf("bound %+v of %+v, with %d new ranges", bound, want, ranges)
		}
	})
}
