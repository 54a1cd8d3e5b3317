package goapi

import (
	"fmt"
	"go/types"
	"slices"
	"strings"
)

// expr returns a type as a Go expression. Unlike [types.TypeString], it has no names of parameters, and it
// notes the types that need a declaration.
func (d *declarer) expr(t types.Type) string {
	switch t := t.(type) {
	case *types.Basic:
		if t.Kind() == types.UnsafePointer {
			return d.name(types.Unsafe.Scope().Lookup("Pointer"))
		}
		return t.Name()
	case *types.Alias:
		// An alias in another module may be what remains of a type that a release used.
		if t.Obj().Pkg() == nil || (d.isForeign(t.Obj()) && t.TypeArgs().Len() == 0) {
			return d.name(t.Obj())
		}
		return d.expr(t.Rhs())
	case *types.Named:
		var args []string
		for arg := range t.TypeArgs().Types() {
			args = append(args, d.expr(arg))
		}
		return d.name(t.Obj()) + brackets(args)
	case *types.Pointer:
		return "*" + d.expr(t.Elem())
	case *types.Slice:
		return "[]" + d.expr(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), d.expr(t.Elem()))
	case *types.Map:
		return "map[" + d.expr(t.Key()) + "]" + d.expr(t.Elem())
	case *types.Chan:
		return [...]string{types.SendRecv: "chan", types.SendOnly: "chan<-", types.RecvOnly: "<-chan"}[t.Dir()] + " (" + d.expr(t.Elem()) + ")"
	case *types.Signature:
		return "func" + d.signature(t)
	case *types.Interface:
		return "interface{" + strings.Join(d.elements(t), "; ") + "}"
	case *types.Struct:
		var fields []string
		for f := range t.Fields() {
			fields = append(fields, f.Name()+" "+d.expr(f.Type()))
		}
		return "struct{" + strings.Join(fields, "; ") + "}"
	case *types.Union:
		var terms []string
		for term := range t.Terms() {
			text := d.expr(term.Type())
			if term.Tilde() {
				text = "~" + text
			}
			terms = append(terms, text)
		}
		return strings.Join(terms, " | ")
	default:
		return t.String() // a type parameter
	}
}

func (d *declarer) signature(s *types.Signature) string {
	var params, results []string
	for v := range s.Params().Variables() {
		params = append(params, d.expr(v.Type()))
	}
	if s.Variadic() {
		params[len(params)-1] = "..." + strings.TrimPrefix(params[len(params)-1], "[]")
	}
	for v := range s.Results().Variables() {
		results = append(results, d.expr(v.Type()))
	}
	text := "(" + strings.Join(params, ", ") + ")"
	switch len(results) {
	case 0:
		return text
	case 1:
		return text + " " + results[0]
	default:
		return text + " (" + strings.Join(results, ", ") + ")"
	}
}

// elements returns the methods of an interface, and the types to which it is limited. One method stands for all
// unexported ones.
func (d *declarer) elements(t *types.Interface) (list []string) {
	for e := range t.EmbeddedTypes() {
		if inner, ok := e.Underlying().(*types.Interface); !ok || !inner.IsMethodSet() {
			list = append(list, d.expr(e))
		}
	}
	for m := range t.Methods() {
		if m.Exported() {
			list = append(list, m.Name()+d.signature(m.Signature()))
		} else if !slices.Contains(list, "unexported()") {
			list = append(list, "unexported()")
		}
	}
	return list
}

func (d *declarer) typeParams(params *types.TypeParamList) string {
	var list []string
	for p := range params.TypeParams() {
		list = append(list, p.Obj().Name()+" "+d.expr(p.Constraint()))
	}
	return brackets(list)
}

func brackets(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return "[" + strings.Join(list, ", ") + "]"
}
