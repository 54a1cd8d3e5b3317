package archtest

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRepository(t *testing.T) {
	imports, err := Scan(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range Pure {
		if !slices.Contains(imports.Packages(), p.Package) {
			t.Errorf("pure package %s is not there: the rule would hold for nothing", p.Package)
		}
	}
	for _, pkg := range imports.Packages() {
		if folderOf(pkg) == "" {
			t.Errorf("package %q lies in no folder that a rule knows; add it to folders", pkg)
		}
	}
	for _, folder := range folders {
		if !slices.ContainsFunc(Forbidden, func(a Arrow) bool { return a.From == folder || a.From == "" && a.To == folder }) {
			t.Errorf("no rule of Forbidden is about %s: say what it may import, and why", folder)
		}
	}
	for _, breach := range imports.Check(Pure, Forbidden) {
		t.Error(breach)
	}
}

// Check must find each kind of forbidden import.
func TestCheckFindsBreaches(t *testing.T) {
	file := func(imports ...string) *fstest.MapFile {
		var b strings.Builder
		b.WriteString("package x\n")
		for _, i := range imports {
			b.WriteString("import _ \"" + i + "\"\n")
		}
		return &fstest.MapFile{Data: []byte(b.String())}
	}
	tests := []struct {
		name string
		tree fstest.MapFS
		want string // part of the only message; "" if there must be none
	}{
		{"clock in a pure package", fstest.MapFS{"fsm/a.go": file("time")}, "fsm/a.go: imports time"},
		{"randomness in a pure package", fstest.MapFS{"log/a.go": file("crypto/rand")}, "log/a.go: imports crypto/rand"},
		{"generated code is exempt", fstest.MapFS{"log/eventpb/a.pb.go": file("time")}, ""},
		{"tests are exempt", fstest.MapFS{"policy/a_test.go": file("os")}, ""},
		{"netip is fine", fstest.MapFS{"policy/a.go": file("net/netip")}, ""},
		{"a subpackage that is not pure", fstest.MapFS{"log/raftlog/a.go": file("time")}, ""},
		{"arrow up", fstest.MapFS{"fsm/a.go": file(Module + "/projections")}, "fsm: imports projections"},
		{"log does not know raftlog", fstest.MapFS{"log/a.go": file(Module + "/log/raftlog")}, "log: imports log/raftlog"},
		{"arrow down", fstest.MapFS{"projections/a.go": file(Module+"/fsm", Module+"/bpf/abi")}, ""},
		{"cluster to dataplane", fstest.MapFS{"cluster/a.go": file(Module + "/dataplane/x")}, "cluster: imports dataplane/x"},
		{"dataplane to cluster", fstest.MapFS{"dataplane/x/a.go": file(Module + "/cluster")}, "dataplane/x: imports cluster"},
		{
			"through a third",
			fstest.MapFS{"cluster/a.go": file(Module + "/other/x"), "other/x/a.go": file(Module + "/dataplane")},
			"(cluster -> other/x -> dataplane)",
		},
		{"nobody imports the binary", fstest.MapFS{"hack/x/a.go": file(Module + "/cmd/varve")}, "hack/x: imports cmd/varve"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			imports, err := Scan(tt.tree)
			if err != nil {
				t.Fatal(err)
			}
			got := imports.Check(Pure, Forbidden)
			switch {
			case tt.want == "" && len(got) > 0:
				t.Errorf("breaches %q, want none", got)
			case tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)):
				t.Errorf("breaches %q, want one with %q", got, tt.want)
			}
		})
	}
}
