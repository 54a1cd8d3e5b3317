// Package flow finds out which values reach a place in Go code, without running it. It follows constants,
// variables, loops over literals, and the parameters of functions in the same package. The packages of the
// command line count as one.
package flow

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

// Code is an index of packages.
type Code struct {
	// Roots are the declarations in all files: functions and variables.
	Roots []Root

	fset      *token.FileSet
	infos     map[*types.Package]*types.Info
	functions map[types.Object]*ast.FuncDecl
	sources   map[types.Object][]source
	// passed has the functions that the command line gives to each parameter and field.
	passed map[types.Object][]source
}

// Root is a piece of code at which a walk begins.
type Root struct {
	Node    ast.Node
	Package *packages.Package
}

// source is an expression from which a variable gets its value.
type source struct {
	expr ast.Expr
	info *types.Info
	part part
}

// part says whether a variable is an expression itself, or loops over it.
type part int

const (
	whole part = iota
	keys
	elements
)

// Index indexes the packages, which must have been loaded together.
func Index(list []*packages.Package) *Code {
	c := &Code{
		infos:     map[*types.Package]*types.Info{},
		functions: map[types.Object]*ast.FuncDecl{},
		sources:   map[types.Object][]source{},
		passed:    map[types.Object][]source{},
	}
	for _, p := range list {
		c.fset, c.infos[p.Types] = p.Fset, p.TypesInfo
		for _, file := range p.Syntax {
			if ast.IsGenerated(file) {
				continue
			}
			for _, decl := range file.Decls {
				c.Roots = append(c.Roots, Root{decl, p})
				if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
					c.functions[p.TypesInfo.Defs[f.Name]] = f
				}
			}
			for n := range ast.Preorder(file) {
				c.indexAssignment(n, p.TypesInfo)
				if inCommandLine(p.Types) {
					c.indexPassed(n, p.TypesInfo)
				}
			}
		}
	}
	// With several functions, each command would seem to run those of all others.
	maps.DeleteFunc(c.passed, func(o types.Object, from []source) bool { return len(from) > 1 || c.sources[o] != nil })
	maps.Copy(c.sources, c.passed)
	return c
}

func (c *Code) indexAssignment(n ast.Node, info *types.Info) {
	assign := func(to, from ast.Expr, part part) {
		if name, ok := to.(*ast.Ident); ok && info.ObjectOf(name) != nil {
			c.sources[info.ObjectOf(name)] = append(c.sources[info.ObjectOf(name)], source{from, info, part})
		}
	}
	switch n := n.(type) {
	case *ast.ValueSpec:
		for i := 0; len(n.Names) == len(n.Values) && i < len(n.Names); i++ {
			assign(n.Names[i], n.Values[i], whole)
		}
	case *ast.AssignStmt:
		for i := 0; len(n.Lhs) == len(n.Rhs) && i < len(n.Lhs); i++ {
			assign(n.Lhs[i], n.Rhs[i], whole)
		}
	case *ast.RangeStmt:
		assign(n.Key, n.X, keys)
		assign(n.Value, n.X, elements)
	}
}

func (c *Code) indexPassed(n ast.Node, info *types.Info) {
	pass := func(to types.Object, from ast.Expr) {
		if v, ok := to.(*types.Var); ok && inCommandLine(v.Pkg()) {
			if _, isFunc := v.Type().Underlying().(*types.Signature); isFunc {
				c.passed[v] = append(c.passed[v], source{from, info, whole})
			}
		}
	}
	switch n := n.(type) {
	case *ast.KeyValueExpr:
		if name, ok := n.Key.(*ast.Ident); ok {
			pass(info.Uses[name], n.Value)
		}
	case *ast.CallExpr:
		if f := typeutil.StaticCallee(info, n); f != nil {
			for i := range min(len(n.Args), f.Signature().Params().Len()) {
				pass(f.Signature().Params().At(i), n.Args[i])
			}
		}
	}
}

// libraries are the packages in cmd/varve/internal that are no part of the command line. What they encode is not printed.
var libraries = []string{"manifests", "policydiff"}

// together reports whether a walk goes from one package into the other.
func together(a, b *types.Package) bool { return a == b || (inCommandLine(a) && inCommandLine(b)) }

func inCommandLine(p *types.Package) bool {
	if p == nil {
		return false
	}
	_, name, below := strings.Cut(p.Path(), "/cmd/varve/internal/")
	return (below && !slices.Contains(libraries, name)) || strings.HasSuffix(p.Path(), "/cmd/varve/cli")
}
