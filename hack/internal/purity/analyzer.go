package purity

import (
	"go/ast"
	"go/token"
	"path/filepath"
	"strings"

	"golang.org/x/tools/go/analysis"

	"github.com/varve-net/varve/hack/internal/archtest"
)

// Analyzer reports code in the packages of archtest.Pure whose result can differ between two runs. It ignores
// all other packages.
var Analyzer = &analysis.Analyzer{
	Name: "purity",
	Doc:  "report code in pure packages whose result depends on clocks, the scheduler, memory addresses or the order of maps",
	URL:  "https://pkg.go.dev/" + archtest.Module + "/hack/internal/purity",
	Run:  run,
}

// pureRule returns the rule for an import path. ok is false if the package is not pure.
func pureRule(path string) (archtest.Purity, bool) {
	// When go vet compiles a package for its tests, the path is "path [path.test]".
	path, _, _ = strings.Cut(path, " ")
	for _, p := range archtest.Pure {
		if path == archtest.Module+"/"+p.Package {
			return p, true
		}
	}
	return archtest.Purity{}, false
}

func exempt(filename string) bool {
	base := filepath.Base(filename)
	return strings.HasSuffix(base, "_test.go") || strings.HasSuffix(base, ".pb.go")
}

func run(pass *analysis.Pass) (any, error) {
	rule, pure := pureRule(pass.Pkg.Path())
	if !pure {
		return nil, nil
	}
	for _, f := range pass.Files {
		if exempt(pass.Fset.File(f.FileStart).Name()) {
			continue
		}
		c := &inspector{pass: pass, file: f, parents: parentsOf(f), directives: directivesOf(pass, f)}
		c.imports(rule)
		ast.Inspect(f, c.visit)
		c.directives.reportIdle(pass)
	}
	return nil, nil
}

// inspector checks one file.
type inspector struct {
	pass       *analysis.Pass
	file       *ast.File
	parents    map[ast.Node]ast.Node
	directives directives
}

func (c *inspector) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.GoStmt:
		c.pass.Reportf(n.Pos(), "a goroutine in a pure package: the scheduler decides what it sees and when; do the work in place, or leave it to the caller")
	case *ast.SelectStmt:
		c.selectStmt(n)
	case *ast.CallExpr:
		c.addresses(n)
		c.iterator(n)
	case *ast.RangeStmt:
		c.rangeStmt(n)
	}
	return true
}

// order reports a problem with map order, unless a directive on the line before allows it.
func (c *inspector) order(at token.Pos, format string, args ...any) {
	if !c.directives.excuse(c.pass.Fset.Position(at).Line) {
		c.pass.Reportf(at, format, args...)
	}
}

func parentsOf(root ast.Node) map[ast.Node]ast.Node {
	parents := map[ast.Node]ast.Node{}
	var open []ast.Node
	ast.Inspect(root, func(n ast.Node) bool {
		if n == nil {
			open = open[:len(open)-1]
			return true
		}
		if len(open) > 0 {
			parents[n] = open[len(open)-1]
		}
		open = append(open, n)
		return true
	})
	return parents
}
