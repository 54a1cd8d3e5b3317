package l7

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/testkit/testpage"
)

func TestReferenceOfMetrics(t *testing.T) {
	r := prometheus.NewRegistry()
	NewMetrics(r)
	table := testpage.Header("name", "labels", "meaning")
	for _, row := range testpage.Metrics(t, r) {
		table += testpage.Row(row...)
	}
	testpage.CheckPart(t, "../../../docs/reference/metrics.md", "HTTP", table)
}
