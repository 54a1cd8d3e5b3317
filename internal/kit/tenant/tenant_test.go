package tenant

import "testing"

func TestOwnsStream(t *testing.T) {
	t.Parallel()
	l := &Limit{SinceNS: map[string]int64{"a": 10, "n1": 0}}
	for stream, want := range map[string]bool{
		"policy/cnp/a/x": true, "namespace/a": true, "endpoint/a/web": true, "backends/a/web": true, "dns/a/web": true,
		"policy/cnp/b/a": false, "policy/ccnp/a": false, "endpoint/west/a/web": false, "dns/n1": false, "node/n1": false, "note/a/x": false,
	} {
		if got := l.OwnsStream(stream, 10); got != want {
			t.Errorf("%s: got %v", stream, got)
		}
		if l.OwnsStream(stream, 9) {
			t.Errorf("%s: is owned before its namespace was created", stream)
		}
	}
}

func TestCovers(t *testing.T) {
	t.Parallel()
	recreated := &Limit{SinceNS: map[string]int64{"a": 10}}
	widening := []*Limit{Of(), recreated, Of("a"), Of("a", "b"), {All: true}, nil}
	for i, l := range widening {
		for j, other := range widening {
			if got := l.Covers(other); got != (i >= j) {
				t.Errorf("limit %d covers limit %d: %v", i, j, got)
			}
		}
	}
}
