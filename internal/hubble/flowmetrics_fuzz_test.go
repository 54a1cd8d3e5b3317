package hubble

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"testing"
)

// Settings mean the same as several flags and as one, and name only labels that exist.
func FuzzParse(f *testing.F) {
	f.Add("dns:query;ignoreAAAA;labelsContext=source_namespace,source_workload", "drop")
	f.Add("flow:sourceContext=pod|ip;sourceEgressContext=namespace httpV2", "http")
	f.Fuzz(func(t *testing.T, first, second string) {
		s, err := ParseMetrics([]string{first, second})
		joined, joinedErr := ParseMetrics([]string{second + " " + first})
		if (err == nil) != (joinedErr == nil) || !reflect.DeepEqual(s, joined) {
			t.Fatalf("%v, %v; in one flag and the other order %v, %v", s, err, joined, joinedErr)
		}
		for kind, o := range s {
			contexts := slices.Concat(o.contexts[0][0], o.contexts[0][1], o.contexts[1][0], o.contexts[1][1])
			err := errors.Join(allKnown(kind, o.labels, labelNames()), allKnown(kind, contexts, slices.Collect(maps.Keys(identifiers))))
			if err != nil {
				t.Error(err)
			}
		}
	})
}
