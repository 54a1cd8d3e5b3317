package similar

import (
	"slices"
	"testing"
)

func TestNames(t *testing.T) {
	known := []string{"default/web", "shop/web", "shop/db", "shop/orders-7d4b9", "node:one", "service:shop/orders"}
	for given, want := range map[string][]string{
		"shop/wbe":      {"shop/web", "default/web"},
		"ops/web":       {"default/web", "shop/web"},
		"shop/orders":   {"service:shop/orders", "shop/orders-7d4b9"},
		"node:ONE":      {"node:one"},
		"service:ordrs": {"service:shop/orders"},
		"shop/x":        nil,
		"shop/":         nil,
		"unrelated":     nil,
	} {
		if got := Names(given, known); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", given, got, want)
		}
	}
}
