package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each limit in the manual equals the constant that the manual names.
func TestTableOfLimits(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile(`(?m)^\|.*\| (.*) \| (.*) \|$`).FindAllStringSubmatch(string(page), -1)
	if len(rows) < 2 {
		t.Fatal("the page has no table")
	}
	units := strings.NewReplacer(",", "", " KiB", "<<10", " MiB", "<<20", " GiB", "<<30")
	for _, row := range rows[1:] {
		for name := range strings.SplitSeq(strings.ReplaceAll(row[2], "`", ""), ", ") {
			folder, constant, _ := strings.Cut(name, ".")
			equal, err := types.Eval(token.NewFileSet(), nil, token.NoPos,
				fmt.Sprintf("%s == %s", units.Replace(row[1]), constantIn(t, folder, constant)))
			if err != nil || equal.Value.String() != "true" {
				t.Errorf("%s is %s, but the page says %s (%v)", name, constantIn(t, folder, constant), row[1], err)
			}
		}
	}
}

// constantIn returns the expression of a constant, with other constants replaced by theirs.
func constantIn(t *testing.T, folder, name string) string {
	t.Helper()
	if pkg, rest, ok := strings.Cut(name, "."); ok {
		folder, name = "internal/x/"+pkg, rest
	}
	files, _ := filepath.Glob(filepath.Join("../../..", folder, "*.go"))
	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil || strings.HasSuffix(path, "_test.go") || !strings.Contains(string(text), name) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.ValueSpec); ok && len(spec.Values) == 1 && spec.Names[0].Name == name {
				return "(" + regexp.MustCompile(`\b[A-Za-z][\w.]*`).ReplaceAllStringFunc(types.ExprString(spec.Values[0]), func(other string) string {
					return constantIn(t, folder, other)
				}) + ")"
			}
		}
	}
	t.Fatalf("%s has no constant %s", folder, name)
	return ""
}
