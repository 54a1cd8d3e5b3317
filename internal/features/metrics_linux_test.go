package features

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/testkit/testpage"
	"github.com/varve-net/varve/internal/x/version"
)

func TestReferenceOfMetrics(t *testing.T) {
	m := metrics.New(version.Info{}, slog.New(slog.DiscardHandler))
	for _, f := range All() {
		if registrar, ok := f.(node.Registrar); ok && registrar.Agent().Metrics != nil {
			registrar.Agent().Metrics(m)
		}
	}
	all := slices.SortedFunc(slices.Values(m.Declared()), func(a, b *metrics.Series) int { return cmp.Compare(a.Name, b.Name) })
	table := testpage.Header("name", "type", "labels", "meaning")
	var exposition strings.Builder
	for _, s := range all {
		if !strings.HasSuffix(s.Help, ".") {
			t.Errorf("%s: its help is no sentence: %q", s.Name, s.Help)
		}
		table += testpage.Row("`"+s.Name+"`", s.Type, strings.Join(slices.Sorted(slices.Values(s.Labels)), ", "), s.Help)
		sample := s.Name
		if s.Type == "histogram" {
			sample += "_count"
		}
		fmt.Fprintf(&exposition, "# HELP %[1]s %[2]s\n# TYPE %[1]s %[3]s\n%[4]s 0\n", s.Name, s.Help, s.Type, sample)
	}
	testpage.Check(t, "../../docs/reference/metrics.md", table)

	problems, err := promlint.New(strings.NewReader(exposition.String())).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("Prometheus' linter: %v, %v", problems, err)
	}
}
