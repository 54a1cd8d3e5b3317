package hubble

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/testpage"
)

func TestReferenceOfMetrics(t *testing.T) {
	table, shared := testpage.Header("setting", "name", "labels", "meaning"), ""
	for _, kind := range kinds {
		r := prometheus.NewRegistry()
		err := NewMetrics(MetricsConfig{Metrics: []string{kind}, Registry: r,
			Flows: func(func(*flows.ExplainedEvent, flows.Flow)) {}}).Start(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range testpage.Metrics(t, r) {
			if strings.HasPrefix(row[0], "`hubble_") {
				table += testpage.Row("`"+kind+"`", row[0], row[1], row[2])
			} else {
				shared = testpage.Row("any", row[0], row[1], row[2])
			}
		}
	}
	testpage.CheckPart(t, "../../docs/reference/metrics.md", "flows", table+shared)
}
