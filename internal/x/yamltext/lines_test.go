package yamltext

import (
	"strings"
	"testing"
)

func TestLines(t *testing.T) {
	const text = "kind: A\nspec:\n  ingress:\n  - from: a\n    to: b\n  - {}\n  note: |\n    one\n    two\n  empty:\n"
	for path, want := range map[string][2]int{
		"":                  {1, 10},
		"kind":              {1, 1},
		"spec ingress":      {3, 6},
		"spec ingress 0":    {4, 5},
		"spec ingress 0 to": {5, 5},
		"spec ingress 1":    {6, 6},
		"spec note":         {7, 9},
		"spec empty":        {10, 10},
		"spec empty more":   {},
		"spec ingress 2":    {},
		"spec ingress from": {},
		"spec egress 0":     {},
		"kind 0":            {},
	} {
		first, last := Lines([]byte(text), strings.Fields(path)...)
		if got := [2]int{first, last}; got != want {
			t.Errorf("%q: got lines %v, want %v", path, got, want)
		}
	}
}
