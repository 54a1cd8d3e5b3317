package l7

import (
	"slices"
	"testing"

	"golang.org/x/net/http2/hpack"

	"github.com/varve-net/varve/policy"
)

// Servers of HTTP/2 take the host from :authority. A rule that replaces or deletes the host must not leave the client's there.
func TestEditOfHostCoversAuthority(t *testing.T) {
	t.Parallel()
	path := hpack.HeaderField{Name: ":path", Value: "/"}
	sent := []hpack.HeaderField{{Name: ":authority", Value: "secret"}, path, {Name: "host", Value: "secret"}}
	for add, want := range map[string][]hpack.HeaderField{
		"fixed": {{Name: ":authority", Value: "fixed"}, path, {Name: "host", Value: "fixed"}},
		"":      {path},
	} {
		if got := edit(sent, policy.HTTPEdit{Name: "host", Remove: true, Add: add}); !slices.Equal(got, want) {
			t.Errorf("with host %q: %v, want %v", add, got, want)
		}
	}
}
