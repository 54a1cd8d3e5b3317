package upgrades_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/agent/internal/upgrades"
	"github.com/varve-net/varve/fsm"
)

func keysIn(t *testing.T, path, pattern string) (keys []string) {
	t.Helper()
	text, err := os.ReadFile("../../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
		keys = append(keys, string(m[1]))
	}
	return keys
}

func TestNewKeysAreListed(t *testing.T) {
	t.Parallel()
	known := keysIn(t, "docs/reference/agent-flags.md", "(?m)^\\| `--([a-z0-9-]+)")
	if len(known) < 100 {
		t.Fatalf("the reference has %d settings", len(known))
	}
	for _, release := range []string{"2a528011", "560ccace"} {
		older := keysIn(t, "hack/apicheck/releases/"+release+"/commands.txt", `(?m)^varve agent --(\S+)`)
		added := slices.DeleteFunc(known, func(key string) bool { return slices.Contains(older, key) })
		slices.Sort(added)
		if !slices.Equal(added, strings.Fields(upgrades.NewKeys[release])) {
			t.Errorf("%s lacks %q", release, added)
		}
		known = older
	}
	if got := upgrades.RefusedKeys(fsm.View{}, []string{"mtu", "want-ipv6"}); !slices.Equal(got, []string{"want-ipv6"}) {
		t.Errorf("refused: %q", got)
	}
}
