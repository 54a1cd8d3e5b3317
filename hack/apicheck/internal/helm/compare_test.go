package helm

import (
	"testing"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
)

func TestCompareAcceptsOnlyTheCorrectedDefaults(t *testing.T) {
	for _, tt := range []struct {
		name, today string
		findings    int
	}{
		{"helm varve.ipv6.enabled default", `"auto"`, 0},
		{"helm varve.ipv6.enabled default", "false", 1},
		{"helm varve.hubble.enabled default", `"auto"`, 1},
	} {
		got := Compare(fact.Set{tt.name: "true"}, fact.Set{tt.name: tt.today})
		if len(got) != tt.findings {
			t.Errorf("%s becomes %s: got %v, want %d findings", tt.name, tt.today, got, tt.findings)
		}
	}
}
