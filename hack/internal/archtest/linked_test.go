package archtest

import (
	"slices"
	"strings"
	"testing"
)

func TestProgramsImportNothingBanned(t *testing.T) {
	graph, err := ListGraph(t.Context(), Programs...)
	if err != nil {
		t.Fatal(err)
	}
	for _, ban := range Banned {
		for _, pkg := range ban.Except {
			if !slices.ContainsFunc(graph[pkg], ban.covers) {
				t.Errorf("%s imports none of %q; remove the exception", pkg, ban.Prefixes)
			}
		}
	}
	for _, breach := range graph.Check(Banned) {
		t.Error(breach)
	}
}

func TestCheckFindsBannedImports(t *testing.T) {
	const demo, kit = Module + "/internal/demo", Module + "/internal/testkit/testns"
	tests := []struct {
		name  string
		graph Graph
		want  string // part of the only message; "" if there must be none
	}{
		{"a test kit", Graph{demo: {kit}, kit: {Module + "/internal/testkit/testbin"}}, "demo: imports " + kit},
		{"testing in our code", Graph{demo: {"testing"}}, "demo: imports testing"},
		{"testing in another module", Graph{"example.org/x": {"testing"}}, "example.org/x: imports testing"},
		{"an exception", Graph{"github.com/hashicorp/raft": {"testing"}}, ""},
		{"an exception from another ban", Graph{"github.com/hashicorp/raft": {"pgregory.net/rapid"}}, "imports pgregory.net/rapid"},
		{"no test code", Graph{demo: {Module + "/internal/x/netns", "net/http"}}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := tt.graph.Check(Banned)
			switch {
			case tt.want == "" && len(got) > 0:
				t.Errorf("breaches %q, want none", got)
			case tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)):
				t.Errorf("breaches %q, want one with %q", got, tt.want)
			}
		})
	}
}
