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
	for _, breach := range append(imports.CheckPurity(Pure), imports.CheckLayout()...) {
		t.Error(breach)
	}
}

// The checks must find each kind of forbidden import.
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
		{"a pure package imports another kind", fstest.MapFS{"log/a.go": file(Module + "/log/raftlog")}, "which is not pure"},
		{"within the core", fstest.MapFS{"cluster/a.go": file(Module+"/fsm", Module+"/internal/x/timing")}, ""},
		{"core to feature", fstest.MapFS{"cluster/a.go": file(Module + "/internal/bgp")}, "the core imports no feature"},
		{"helper to core", fstest.MapFS{"internal/x/a/a.go": file(Module + "/log")}, "helpers import only each other"},
		{"a root and the kit", fstest.MapFS{"internal/a/b/a.go": file(Module+"/internal/c", Module+"/internal/kit/component")}, ""},
		{"below a root", fstest.MapFS{"internal/a/a.go": file(Module + "/internal/c/d")}, "only through its root package"},
		{"kit to feature", fstest.MapFS{"internal/kit/a/a.go": file(Module + "/internal/c")}, "the kit imports no feature"},
		{"wiring goes below a root", fstest.MapFS{"internal/agent/a.go": file(Module + "/internal/c/d")}, ""},
		{
			"a cycle through subpackages",
			fstest.MapFS{"internal/a/b/a.go": file(Module + "/internal/c"), "internal/c/d/a.go": file(Module + "/internal/a")},
			"internal/a -> internal/c -> internal/a",
		},
		{"feature to wiring", fstest.MapFS{"internal/a/a.go": file(Module + "/internal/server")}, "nothing imports the wiring"},
		{"nobody imports the binary", fstest.MapFS{"hack/x/a.go": file(Module + "/cmd/varve")}, "nothing imports the wiring"},
		{"another top-level folder", fstest.MapFS{"bgp/a.go": file()}, "is not in the core"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			imports, err := Scan(tt.tree)
			if err != nil {
				t.Fatal(err)
			}
			got := append(imports.CheckPurity(Pure), imports.CheckLayout()...)
			switch {
			case tt.want == "" && len(got) > 0:
				t.Errorf("breaches %q, want none", got)
			case tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)):
				t.Errorf("breaches %q, want one with %q", got, tt.want)
			}
		})
	}
}

// Runtimes start the CNI plugin for each container, and other programs link the client.
func TestSmallPackagesStaySmall(t *testing.T) {
	for _, pkg := range []string{"api", "cmd/varve-cni"} {
		graph, err := ListGraph(t.Context(), Module+"/"+pkg)
		if err != nil {
			t.Fatal(err)
		}
		for _, large := range []string{"fsm", "policy", "bpf"} {
			if _, linked := graph[Module+"/"+large]; linked {
				t.Errorf("%s links %s", pkg, large)
			}
		}
	}
}
