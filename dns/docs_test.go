package dns

import (
	"os"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// TestDocs checks that docs/reference/metrics.md has all metrics of the proxy.
func TestDocs(t *testing.T) {
	text, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	r := prometheus.NewRegistry()
	NewMetrics(r).observer().m.upstream.WithLabelValues("", "udp")
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	if len(families) < 8 {
		t.Fatalf("%d metrics", len(families))
	}
	for _, f := range families {
		if !strings.Contains(string(text), "`"+f.GetName()+"`") {
			t.Errorf("docs/reference/metrics.md lacks %s", f.GetName())
		}
	}
}
