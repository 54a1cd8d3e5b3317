package features

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/feature"
)

// A misspelt method, or one with a wrong signature or a pointer receiver, would never be called.
func TestEachMethodBelongsToAnAbility(t *testing.T) {
	abilities := map[string]reflect.Type{
		"Commands": reflect.TypeFor[feature.Commander](),
		"Provide":  reflect.TypeFor[feature.Provider](),
		"Routes":   reflect.TypeFor[feature.Router](),
	}
	for _, f := range All() {
		typ := reflect.TypeOf(f)
		for method := range reflect.PointerTo(typ).Methods() {
			if method.Name == "Agent" { // its ability exists only on Linux
				continue
			}
			if ability, ok := abilities[method.Name]; !ok || !typ.Implements(ability) {
				t.Errorf("%s: the method %s belongs to no ability of package feature", typ, method.Name)
			}
		}
	}
}

func TestEachFeatureIsListedOnce(t *testing.T) {
	listed := map[string]int{}
	for _, f := range All() {
		_, inInternal, _ := strings.Cut(reflect.TypeOf(f).PkgPath(), "/internal/")
		folder, _, _ := strings.Cut(inInternal, "/")
		listed[folder]++
	}
	entries, err := os.ReadDir("..")
	if err != nil {
		t.Fatal(err)
	}
	others := []string{"agent", "features", "kit", "server", "testkit", "x"}
	for _, e := range entries {
		if !e.IsDir() || slices.Contains(others, e.Name()) {
			continue
		}
		if n := listed[e.Name()]; n != 1 {
			t.Errorf("All has the feature internal/%s %d times, want once", e.Name(), n)
		}
	}
}
