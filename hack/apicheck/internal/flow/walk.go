package flow

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"slices"
)

// Search finds the expressions that a function matches.
type Search struct {
	code  *Code
	match func(Value) bool
	// leads has the functions and variables whose code has a match, or uses one that leads to a match.
	leads map[types.Object]bool
}

// Search prepares a search. match gets expressions without the arguments of calls.
func (c *Code) Search(match func(Value) bool) *Search {
	s := &Search{code: c, match: match, leads: map[types.Object]bool{}}
	users := map[types.Object][]types.Object{}
	var queue []types.Object
	scan := func(o types.Object, code ast.Node, info *types.Info) {
		for n := range ast.Preorder(code) {
			if e, ok := n.(ast.Expr); ok && match(Value{Expr: e, Info: info, code: c}) {
				queue = append(queue, o)
			} else if used := usedBy(n, info); used != nil && together(used.Pkg(), o.Pkg()) {
				users[used] = append(users[used], o)
			}
		}
	}
	for _, r := range c.Roots {
		if f, ok := r.Node.(*ast.FuncDecl); ok {
			scan(r.Package.TypesInfo.Defs[f.Name], f, r.Package.TypesInfo)
		}
	}
	for o, sources := range c.sources {
		if o.Pkg() == nil {
			continue
		}
		if _, isFunc := sources[0].expr.(*ast.FuncLit); isFunc || c.passed[o] != nil || o.Parent() == o.Pkg().Scope() {
			scan(o, sources[0].expr, sources[0].info)
		}
	}
	for i := 0; i < len(queue); i++ {
		if o := queue[i]; !s.leads[o] {
			s.leads[o] = true
			queue = append(queue, users[o]...)
		}
	}
	return s
}

// usedBy returns the object that n names, or nil.
func usedBy(n ast.Node, info *types.Info) types.Object {
	name, ok := n.(*ast.Ident)
	if !ok {
		return nil
	}
	if f, ok := info.Uses[name].(*types.Func); ok {
		return f.Origin()
	}
	return info.Uses[name]
}

// From calls visit for each match in root, and in the functions and variables that root uses, as far as their packages
// belong together. It visits a match once for each chain of calls that leads to it.
func (s *Search) From(root Root, visit func(Value)) {
	s.walk(root.Node, Value{Info: root.Package.TypesInfo, code: s.code}, root.Package.Types, nil, visit)
}

// All calls visit for each match in all the code. visit reports whether it knew the values that it needs. All fails
// for a match whose values are unknown in every chain of calls; what names those values.
func (s *Search) All(what string, visit func(Value) bool) error {
	known := map[token.Position]bool{}
	for _, root := range s.code.Roots {
		s.From(root, func(v Value) { known[v.Position()] = visit(v) || known[v.Position()] })
	}
	var errs []error
	for position, ok := range known {
		if !ok {
			errs = append(errs, fmt.Errorf("%s: %s cannot be read from the source; use constants or literals", position, what))
		}
	}
	return errors.Join(errs...)
}

func (s *Search) walk(code ast.Node, at Value, pkg *types.Package, stack []types.Object, visit func(Value)) {
	calls := map[*ast.Ident]*ast.CallExpr{}
	for n := range ast.Preorder(code) {
		if e, ok := n.(ast.Expr); ok && s.match(at.With(e)) {
			visit(at.With(e))
		}
		if call, ok := n.(*ast.CallExpr); ok {
			calls[calledName(call.Fun)] = call
		}
		used := usedBy(n, at.Info)
		if !s.leads[used] || !together(used.Pkg(), pkg) || slices.Contains(stack, used) {
			continue
		}
		var body ast.Node
		var info *types.Info
		var signature *types.Signature
		if f := s.code.functions[used]; f != nil {
			body, info, signature = f.Body, s.code.infos[used.Pkg()], used.Type().(*types.Signature)
		} else if sources := s.code.sources[used]; len(sources) > 0 {
			body, info = sources[0].expr, sources[0].info
			signature, _ = info.TypeOf(sources[0].expr).(*types.Signature)
		} else {
			continue // a function without a body
		}
		inside := at
		if name := n.(*ast.Ident); calls[name] != nil && signature != nil {
			inside = at.bind(name, calls[name], signature)
		}
		inside.Info = info
		s.walk(body, inside, pkg, append(slices.Clip(stack), used), visit)
	}
}

// calledName returns the name of the function in a call, or nil.
func calledName(e ast.Expr) *ast.Ident {
	switch e := e.(type) {
	case *ast.Ident:
		return e
	case *ast.SelectorExpr:
		return e.Sel
	case *ast.IndexExpr:
		return calledName(e.X)
	case *ast.IndexListExpr:
		return calledName(e.X)
	default:
		return nil
	}
}

// bind returns the place inside of a function that is called at v.
func (v Value) bind(name *ast.Ident, call *ast.CallExpr, signature *types.Signature) Value {
	inside := v
	inside.args, inside.typeArgs = map[types.Object]Value{}, map[*types.TypeParam]types.Type{}
	maps.Copy(inside.args, v.args) // a closure also sees the parameters around it
	maps.Copy(inside.typeArgs, v.typeArgs)
	params := signature.Params()
	for i := range params.Len() {
		switch {
		case len(call.Args) == 1 && isTuple(v.Info.TypeOf(call.Args[0])):
		case signature.Variadic() && i == params.Len()-1 && !call.Ellipsis.IsValid():
			inside.args[params.At(i)] = v.With(&ast.CompositeLit{Elts: call.Args[min(i, len(call.Args)):]})
		case i < len(call.Args):
			inside.args[params.At(i)] = v.With(call.Args[i])
		}
	}
	if instance, ok := v.Info.Instances[name]; ok {
		for i := range signature.TypeParams().Len() {
			inside.typeArgs[signature.TypeParams().At(i)] = v.substitute(instance.TypeArgs.At(i))
		}
	}
	return inside
}

func isTuple(t types.Type) bool {
	_, ok := t.(*types.Tuple)
	return ok
}
