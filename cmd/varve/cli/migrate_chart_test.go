package cli

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// Whatever goes in, Helm and the agent must accept the values that come out.
func TestChartAcceptsWhatMigratePrints(t *testing.T) {
	t.Parallel()
	choices := map[string][]any{}
	for _, c := range readYAML[[]struct{ With, Set byPath }](t, "testdata/chart/refused.yaml") {
		for path, value := range c.Set {
			choices[path] = append(choices[path], value)
		}
	}
	for _, c := range readYAML[[]struct {
		With byPath
		Set  map[string][2]any
	}](t, "testdata/chart/effects.yaml") {
		for path, pair := range c.Set {
			choices[path] = append(choices[path], pair[0])
		}
	}
	delete(choices, "extraVolumeMounts") // it needs extraVolumes, which only Kubernetes checks
	delete(choices, "upgrade.finish")    // Cilium has no such value, and only the templates check it
	random := rand.New(rand.NewPCG(1, 1))
	for range 12 {
		set := byPath{}
		for _, path := range slices.Sorted(maps.Keys(choices)) {
			if random.IntN(2) == 0 {
				set[path] = choices[path][random.IntN(len(choices[path]))]
			}
		}
		got := varve(t, nil, string(valuesFile(set)), "migrate", "check", "--values", "-", "-o", "values")
		if got.code == exit.Usage || got.code == exit.Failure || got.stdout == "" {
			t.Fatalf("%+v", got)
		}
		checkPod(t, mustRender(t, chartDir, []byte(got.stdout)))
	}
}
