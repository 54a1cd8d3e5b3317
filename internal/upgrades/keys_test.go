//go:build linux

package upgrades_test

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/upgrades"
	"github.com/varve-net/varve/internal/x/version"
)

// keysIn returns the settings on the reference page of the agent's flags, sorted.
func keysIn(t *testing.T, page string) (keys []string) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?m)^\\| `--([a-z0-9-]+)").FindAllStringSubmatch(page, -1) {
		keys = append(keys, m[1])
	}
	if len(keys) < 100 {
		t.Fatalf("the reference has %d settings", len(keys))
	}
	slices.Sort(keys)
	return keys
}

func TestNewKeysAreListed(t *testing.T) {
	t.Parallel()
	const path = "docs/reference/agent-flags.md"
	page, err := os.ReadFile("../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	known := keysIn(t, string(page))
	released := keysIn(t, testbin.ReleaseFile(t, version.LastRelease(), path))
	added := slices.DeleteFunc(slices.Clone(known), func(key string) bool { return slices.Contains(released, key) })
	refused := upgrades.RefusedKeys(known)
	slices.Sort(refused)
	if !slices.Equal(refused, added) {
		t.Errorf("newKeys has %q, but the last release lacks %q", refused, added)
	}
	if got := upgrades.RefusedKeys(released); len(got) > 0 {
		t.Errorf("the last release knows %q", got)
	}
}
