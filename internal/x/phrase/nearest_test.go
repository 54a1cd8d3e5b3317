package phrase

import (
	"slices"
	"strings"
	"testing"
)

func TestHint(t *testing.T) {
	const endpoints = "shop/web shop/db lab/web lab/frontend-7d9f-abcde lab/payments"
	for _, tt := range []struct{ name, known, want string }{
		{"shop/wbe", endpoints, "shop/web"},
		{"shop/WEB", endpoints, "shop/web"},
		{"shpo/web", endpoints, "shop/web"},
		{"default/web", endpoints, "lab/web or shop/web"},
		{"default/wbe", endpoints, "lab/web or shop/web"},
		{"lab/frontend", endpoints, "lab/frontend-7d9f-abcde"},
		{"lab/paymnets", endpoints, "lab/payments"},
		{"shop/mail", endpoints, ""},
		{"shop/", endpoints, ""},
		{"", endpoints, ""},
		{"shop/" + strings.Repeat("x", 1<<20), endpoints, ""},
		{"np/shop/web", "cnp/shop/web cnp/lab/web", "cnp/shop/web"},
		{"lab/web", "cnp/shop/web cnp/lab/web", "cnp/lab/web"},
		{"node:ONE", "default/one node:one", "node:one"},
		{"service:ordrs", "shop/orders-7d4b9 service:shop/orders", "service:shop/orders"},
		{"shop/orders", "shop/orders-7d4b9 service:shop/orders", "service:shop/orders"},
		{"x", "a b", ""},
		{"n1", "n1", ""},
		{"n9", "n5 n2 n4 n1 n2 n3", "n1 or n2 or n3"},
	} {
		want, known := "", strings.Fields(tt.known)
		if tt.want != "" {
			want = "; did you mean " + tt.want + "?"
		}
		for range 2 {
			if got := Hint(tt.name, slices.Values(known)); got != want {
				t.Errorf("%.40q among %v: got %q, want %q", tt.name, known, got, want)
			}
			slices.Reverse(known)
		}
	}
}
