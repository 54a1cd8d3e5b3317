package archtest

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestImportsRunOneWay(t *testing.T) {
	t.Parallel()
	imports, err := Scan(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, breach := range imports.CheckOrder(Order) {
		t.Error(breach)
	}
	for _, breach := range imports.CheckUsers() {
		t.Error(breach)
	}
	for _, breach := range imports.CheckServices() {
		t.Error(breach)
	}
	for i, l := range Order {
		switch isSubfolder := strings.Contains(l.Folder, "/"); {
		case isSubfolder != (l.Apart != ""):
			t.Errorf("%s: give a reason for each subfolder, and for nothing else", l.Folder)
		case isSubfolder && len(imports.CheckOrder(slices.Delete(slices.Clone(Order), i, i+1))) == 0:
			t.Errorf("%s can stand with its top-level folder; remove it from Order", l.Folder)
		}
	}
}

func TestCheckOrderFindsBreaches(t *testing.T) {
	t.Parallel()
	of := func(pkg string) []Import { return []Import{{Path: Module + "/" + pkg}} }
	for want, imports := range map[string]Imports{
		"log/history -> fsm: fsm is above log": {"log/history": of("fsm"), "log/raftlog": of("fsm")},
		"fsm -> log/raftlog: ":                 {"fsm": of("log/raftlog")},
		"internal/x -> log: ":                  {"internal/x": of("log")},
		"fsm -> internal/feature/x: ":          {"fsm": of("internal/feature/x")},
		"new: has no level":                    {"new": nil},
	} {
		if got := imports.CheckOrder(Order); len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("%q, want only %q", got, want)
		}
	}
}

func TestCheckUsersFindsPackagesWithOneUser(t *testing.T) {
	t.Parallel()
	both := []Import{{Path: Module + "/internal/model/shared"}, {Path: Module + "/internal/single"}}
	got := Imports{"agent": both, "internal/agent/internal/x": both, "server": both[:1], "internal/testkit/kit": nil}.CheckUsers()
	if len(got) != 1 || !strings.HasPrefix(got[0], `internal/single: only ["agent"]`) {
		t.Errorf("%q, want only internal/single", got)
	}
}
