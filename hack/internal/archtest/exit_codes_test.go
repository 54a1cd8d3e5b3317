package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// undecidedUsers are the only folders that may name the exit code 4, each with the reason.
var undecidedUsers = map[string]string{
	"verdict/finding":              "Report.ExitCode computes it, and report.Exit ends a command with it",
	"internal/connectivity":        "it reads the exit codes of commands in pods",
	"internal/testkit/testcluster": "it reads the exit codes of commands",
}

func TestOnlyAReportIsUndecided(t *testing.T) {
	t.Parallel()
	root := os.DirFS("../../..")
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && d.Name()[0] == '.'
		outsideProduct := slices.Contains([]string{"test", "hack", "testdata", "node_modules"}, d.Name())
		switch {
		case d.IsDir() && (outsideProduct || hidden):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go"):
			return nil
		}
		source, err := fs.ReadFile(root, name)
		names, makes := usesOfUndecided(t, source)
		if makes || (names && undecidedUsers[path.Dir(name)] == "") {
			t.Errorf("%s: uses the exit code 4; add a gap to a finding.Report, and return report.Exit", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestUsesOfUndecidedAreFound(t *testing.T) {
	t.Parallel()
	for code, want := range map[string][2]bool{
		"_ = &exit.Error{Code: 4}": {false, true},
		"os.Exit(4)":               {false, true},
		"_ = &exit.Error{Code: finding.ExitUndecided}": {true, true},
		"code := finding.ExitUndecided":                {true, false},
		"_ = &exit.Error{Code: exit.Usage}":            {false, false},
		"_ = icmp.Message{Code: 4}":                    {false, false},
	} {
		names, makes := usesOfUndecided(t, []byte("package p; func f() {"+code+"}"))
		if got := [2]bool{names, makes}; got != want {
			t.Errorf("%s: names it, makes it: %v, want %v", code, got, want)
		}
	}
}

// usesOfUndecided reports whether a file names the exit code 4, and whether it ends a command with it.
func usesOfUndecided(t *testing.T, source []byte) (names, makes bool) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			names = names || isUndecided(n)
		case *ast.CompositeLit:
			makes = makes || (isSelector(n.Type, "exit", "Error") && slices.ContainsFunc(n.Elts, isUndecided))
		case *ast.CallExpr:
			makes = makes || (isSelector(n.Fun, "os", "Exit") && slices.ContainsFunc(n.Args, isUndecided))
		}
	}
	return names, makes
}

func isUndecided(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.KeyValueExpr:
		return isUndecided(e.Value)
	case *ast.BasicLit:
		return e.Value == "4"
	}
	return isSelector(e, "finding", "ExitUndecided") || isSelector(e, "exit", "Incomplete")
}

func isSelector(e ast.Expr, pkg, name string) bool {
	selector, ok := e.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	x, ok := selector.X.(*ast.Ident)
	return ok && x.Name == pkg && selector.Sel.Name == name
}
