package flow

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"slices"

	"golang.org/x/tools/go/types/typeutil"
)

// Value is an expression, together with the arguments of the calls that led to it.
type Value struct {
	Expr ast.Expr
	Info *types.Info

	code     *Code
	args     map[types.Object]Value
	typeArgs map[*types.TypeParam]types.Type
}

// With returns another expression at the same place.
func (v Value) With(e ast.Expr) Value {
	v.Expr = e
	return v
}

// Position returns file and line, for messages.
func (v Value) Position() token.Position { return v.code.fset.Position(v.Expr.Pos()) }

// Callee returns the function that v calls, or nil.
func (v Value) Callee() *types.Func {
	if call, ok := v.Expr.(*ast.CallExpr); ok {
		f, _ := typeutil.Callee(v.Info, call).(*types.Func)
		return f
	}
	return nil
}

// Calls reports whether v calls a function or method of the package with this path, and returns its name.
func (v Value) Calls(path string) (name string, ok bool) {
	if f := v.Callee(); f != nil && f.Pkg() != nil && f.Pkg().Path() == path {
		return f.Name(), true
	}
	return "", false
}

// Args returns the arguments of the call v.
func (v Value) Args() (args []Value) {
	for _, arg := range v.Expr.(*ast.CallExpr).Args {
		args = append(args, v.With(arg))
	}
	return args
}

// Type returns the type of v. If that is a type parameter, it returns the caller's type argument.
func (v Value) Type() types.Type { return v.substitute(v.Info.TypeOf(v.Expr)) }

func (v Value) substitute(t types.Type) types.Type {
	if p, ok := t.(*types.TypeParam); ok && v.typeArgs[p] != nil {
		return v.typeArgs[p]
	}
	return t
}

// Origins returns the expressions from which v may have its value. It looks through "&". If it cannot
// follow v, it returns v itself.
func (v Value) Origins() []Value { return v.origins(nil) }

func (v Value) origins(seen []types.Object) (list []Value) {
	v.Expr = ast.Unparen(v.Expr)
	var variable types.Object
	switch e := v.Expr.(type) {
	case *ast.UnaryExpr:
		if e.Op == token.AND {
			return v.With(e.X).origins(seen)
		}
	case *ast.Ident:
		variable = v.Info.Uses[e]
	case *ast.SelectorExpr:
		variable = v.Info.Uses[e.Sel]
	}
	if arg, ok := v.args[variable]; ok {
		return arg.origins(seen)
	}
	if len(v.code.sources[variable]) == 0 || slices.Contains(seen, variable) {
		return []Value{v}
	}
	seen = append(slices.Clip(seen), variable)
	for _, s := range v.code.sources[variable] {
		from := v.With(s.expr)
		from.Info = s.info
		for _, origin := range from.origins(seen) {
			literal, ok := origin.Expr.(*ast.CompositeLit)
			switch {
			case s.part == whole:
				list = append(list, origin)
			case !ok:
				return []Value{v}
			default:
				for _, e := range literal.Elts {
					pair, isPair := e.(*ast.KeyValueExpr)
					switch {
					case isPair && s.part == keys:
						e = pair.Key
					case isPair:
						e = pair.Value
					case s.part == keys:
						return []Value{v}
					}
					list = append(list, origin.With(e).origins(seen)...)
				}
			}
		}
	}
	return list
}

// Constant returns the value of v if it has exactly one, and that is a constant. Otherwise it returns nil.
func (v Value) Constant() constant.Value {
	if c := v.Info.Types[v.Expr].Value; c != nil {
		return c
	}
	if origins := v.Origins(); len(origins) == 1 {
		return origins[0].Info.Types[origins[0].Expr].Value
	}
	return nil
}

// Strings returns the strings that v may be, or nil if one of them is unknown.
func (v Value) Strings() (list []string) {
	if c := v.Constant(); c != nil && c.Kind() == constant.String {
		return []string{constant.StringVal(c)}
	}
	for _, origin := range v.Origins() {
		count := len(list)
		if c := origin.Info.Types[origin.Expr].Value; c != nil && c.Kind() == constant.String {
			list = append(list, constant.StringVal(c))
		} else if sum, ok := origin.Expr.(*ast.BinaryExpr); ok && (v.Expr == origin.Expr || !contains(sum, v.Expr)) {
			for _, left := range origin.With(sum.X).Strings() {
				for _, right := range origin.With(sum.Y).Strings() {
					list = append(list, left+right)
				}
			}
		}
		if len(list) == count {
			return nil
		}
	}
	return list
}

// contains reports whether e is inside of n. It ends the evaluation of a variable that is set from itself.
func contains(n ast.Node, e ast.Expr) bool { return n.Pos() <= e.Pos() && e.End() <= n.End() }

// Elements returns the elements of v, and whether v is one known literal or nil.
func (v Value) Elements() (list []Value, ok bool) {
	origins := v.Origins()
	if len(origins) != 1 {
		return nil, false
	}
	literal, ok := origins[0].Expr.(*ast.CompositeLit)
	if !ok {
		return nil, origins[0].Info.Types[origins[0].Expr].IsNil()
	}
	for _, e := range literal.Elts {
		list = append(list, origins[0].With(e))
	}
	return list, true
}

// Fields returns the values in a literal by the names of their fields, or by their constant keys if it is a map.
// It also returns whether v is a known literal.
func (v Value) Fields() (map[string]Value, bool) {
	list, ok := v.Elements()
	fields := map[string]Value{}
	for _, e := range list {
		pair, isPair := e.Expr.(*ast.KeyValueExpr)
		if !isPair {
			continue
		}
		if names := e.With(pair.Key).Strings(); len(names) == 1 {
			fields[names[0]] = e.With(pair.Value)
		} else if name, isName := pair.Key.(*ast.Ident); isName {
			if field, isVar := e.Info.Uses[name].(*types.Var); isVar && field.IsField() {
				fields[name.Name] = e.With(pair.Value)
			}
		}
	}
	return fields, ok
}

// Result returns the one origin of v. If that calls a function of the same package which ends in "return x", it
// returns the result of x.
func (v Value) Result() Value {
	origins := v.Origins()
	if len(origins) != 1 {
		return v
	}
	v = origins[0]
	callee := v.Callee()
	if callee == nil {
		return v
	}
	f := v.code.functions[callee.Origin()]
	inSamePackage := f != nil && v.Info.Defs[f.Name] != nil
	if !inSamePackage || len(f.Body.List) == 0 || contains(f, v.Expr) {
		return v
	}
	last, ok := f.Body.List[len(f.Body.List)-1].(*ast.ReturnStmt)
	if !ok || len(last.Results) != 1 {
		return v
	}
	call := v.Expr.(*ast.CallExpr)
	return v.bind(calledName(call.Fun), call, callee.Origin().Signature()).With(last.Results[0]).Result()
}
