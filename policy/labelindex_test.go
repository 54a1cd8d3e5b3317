package policy

import (
	"fmt"
	"slices"
	"testing"

	"github.com/varve-net/varve/log/eventpb"
)

func TestOnlyCandidatesAreTested(t *testing.T) {
	t.Parallel()
	var sets []Labels
	for i := range 1000 {
		sets = append(sets, EndpointLabels("default", "shop", nil, map[string]string{"pod": fmt.Sprint(i), "tier": fmt.Sprint(i % 2)}, ""))
	}
	in := func(key string, values ...string) *eventpb.Requirement {
		return &eventpb.Requirement{Key: key, Operator: eventpb.Requirement_IN, Values: values}
	}
	for name, c := range map[string]struct {
		requirements []*eventpb.Requirement
		want         []int
		tested       int
	}{
		"one value":       {[]*eventpb.Requirement{in("k8s:pod", "7")}, []int{7}, 1},
		"the rarer label": {[]*eventpb.Requirement{in("k8s:tier", "1"), in("k8s:pod", "11", "8", "9")}, []int{9, 11}, 3},
		"nobody":          {[]*eventpb.Requirement{in("k8s:pod", "none")}, nil, 0},
		"any source":      {[]*eventpb.Requirement{in("any:pod", "7")}, []int{7}, len(sets)},
	} {
		s, err := CompileSelector(&eventpb.Selector{Requirements: c.requirements})
		if err != nil {
			t.Fatal(err)
		}
		x := NewLabelIndex(sets)
		for i := range scans + 1 { // without the index, and at last with it
			if got := slices.Collect(x.Matching(&s)); !slices.Equal(got, c.want) {
				t.Errorf("%s, call %d: matches %v, want %v", name, i, got, c.want)
			}
		}
		if got := len(slices.Collect(x.candidates(&s))); got != c.tested {
			t.Errorf("%s: %d sets are tested, want %d", name, got, c.tested)
		}
	}
}
