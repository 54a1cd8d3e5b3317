// Package goapi compares the exported Go names of two versions of the module, with apidiff.
//
// apidiff compares one package with one package, so it takes a type that has moved to another package for a
// different type, even if an alias stays behind. Therefore [Declare] describes the whole module as one package, in
// Go declarations without bodies. The text imports nothing, so it depends neither on the version of Go nor on go.mod.
// Its only difference from Go is that each name has its package:
//
//	log/history.Config   a name in the module
//	_.Config             a name in the package of the last line "package"
//	@net/netip.Addr      a name in another module; only its existence is declared
//
// Unexported and internal types are declared if exported names lead to them.
package goapi

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

// embeddedIn begins the name of the struct that has the promoted fields of a type.
const embeddedIn = "embeddedIn"

// declarer collects the declarations of a module.
type declarer struct {
	module *source.Module
	// generated has the files that a program wrote.
	generated map[*token.File]bool
	// varying has the constants that are marked with [varies].
	varying map[types.Object]bool
	// adopted has the types of other modules for which the module has an alias. They are declared in full.
	adopted map[types.Object]bool
	// queue has the objects to declare, and seen those that were ever in it.
	queue []types.Object
	seen  map[types.Object]bool
	// current is the package of the object that is being declared.
	current *types.Package
}

// Declare returns the declarations of all that other modules can use.
func Declare(m *source.Module) string {
	d := &declarer{
		module:    m,
		generated: map[*token.File]bool{},
		varying:   map[types.Object]bool{},
		adopted:   map[types.Object]bool{},
		seen:      map[types.Object]bool{},
	}
	byPackage := map[string]map[string]string{}
	for _, p := range m.Packages {
		for _, f := range p.Syntax {
			d.generated[p.Fset.File(f.Pos())] = ast.IsGenerated(f)
			for n := range ast.Preorder(f) {
				if v, ok := n.(*ast.ValueSpec); ok && v.Comment != nil && strings.HasPrefix(v.Comment.List[0].Text, varies+" ") {
					d.varying[p.TypesInfo.Defs[v.Names[0]]] = true
				}
			}
		}
		if !m.IsPublic(p) {
			continue
		}
		for _, name := range p.Types.Scope().Names() {
			if o := p.Types.Scope().Lookup(name); o.Exported() {
				d.name(o)
				if target, ok := types.Unalias(o.Type()).(*types.Named); ok && isType(o) {
					d.adopted[target.Obj()] = true
				}
			}
		}
	}
	for i := 0; i < len(d.queue); i++ {
		o := d.queue[i]
		d.current = o.Pkg()
		path := d.path(o.Pkg())
		if byPackage[path] == nil {
			byPackage[path] = map[string]string{}
		}
		byPackage[path][o.Name()] = d.declare(o)
	}
	var b strings.Builder
	for _, path := range slices.Sorted(maps.Keys(byPackage)) {
		fmt.Fprintf(&b, "package %s\n", path)
		for _, name := range slices.Sorted(maps.Keys(byPackage[path])) {
			b.WriteString(byPackage[path][name] + "\n")
		}
	}
	return b.String()
}

func isType(o types.Object) bool {
	_, ok := o.(*types.TypeName)
	return ok
}

func (d *declarer) path(p *types.Package) string {
	if relative, ok := d.module.Relative(p.Path()); ok {
		return relative
	}
	return foreign + p.Path()
}

func (d *declarer) isForeign(o types.Object) bool { return strings.HasPrefix(d.path(o.Pkg()), foreign) }

// name returns the name of an object, and makes sure that the object is declared.
func (d *declarer) name(o types.Object) string {
	if o.Pkg() == nil {
		return o.Name()
	}
	if !d.seen[o] {
		d.seen[o] = true
		d.queue = append(d.queue, o)
	}
	if o.Pkg() == d.current {
		return "_." + o.Name()
	}
	return d.path(o.Pkg()) + "." + o.Name()
}

func (d *declarer) declare(o types.Object) string {
	name := d.name(o)
	switch o := o.(type) {
	case *types.Const:
		if d.varying[o] {
			return "const " + name + d.constant(o) + " " + varies
		}
		return "const " + name + d.constant(o)
	case *types.Var:
		return "var " + name + " " + d.expr(o.Type())
	case *types.Func:
		return "func " + name + d.typeParams(o.Signature().TypeParams()) + d.signature(o.Signature())
	}
	switch t := o.Type().(type) {
	case *types.Alias:
		return "type " + name + d.typeParams(t.TypeParams()) + " = " + d.expr(t.Rhs())
	case *types.Named:
		if d.isForeign(o) && !d.adopted[o] {
			return "type " + name + d.opaque(t)
		}
		return d.defined(t)
	default:
		return "type " + name + " uintptr" // unsafe.Pointer
	}
}

// constant returns type and value. The form of an untyped value keeps its kind.
func (d *declarer) constant(c *types.Const) string {
	value := c.Val().ExactString()
	if c.Val().Kind() == constant.Float {
		value = "1.0 * " + value
	}
	basic, ok := c.Type().(*types.Basic)
	switch {
	case !ok || basic.Info()&types.IsUntyped == 0:
		return " " + d.expr(c.Type()) + " = " + value
	case basic.Kind() == types.UntypedRune:
		return ` = '\x00' + ` + value
	default:
		return " = " + value
	}
}

// opaque returns as much of another module's type as the declarations that use it need.
func (d *declarer) opaque(t *types.Named) string {
	var params []string
	for p := range t.TypeParams().TypeParams() {
		params = append(params, p.Obj().Name()+" any")
	}
	switch u := t.Underlying().(type) {
	case *types.Basic:
		return brackets(params) + " " + d.expr(u)
	case *types.Interface:
		if u.IsComparable() {
			return brackets(params) + " interface{ comparable }"
		}
		return brackets(params) + " interface{}"
	default:
		return brackets(params) + " struct{}"
	}
}

// defined declares a type with its exported fields and methods, also those that embedded types provide.
func (d *declarer) defined(t *types.Named) string {
	name, params := d.name(t.Obj()), d.typeParams(t.TypeParams())
	var self types.Type = t
	var args []string
	if t.TypeParams().Len() > 0 {
		// Each method has its own names for the type parameters. In this instance all have those of the type.
		var own []types.Type
		for p := range t.TypeParams().TypeParams() {
			own, args = append(own, p), append(args, p.Obj().Name())
		}
		self, _ = types.Instantiate(nil, t, own, false) // without validation it cannot fail
	}
	text := "type " + name + params + " "
	switch u := self.Underlying().(type) {
	case *types.Interface:
		elements := d.elements(u)
		if d.generated[d.module.Packages[0].Fset.File(t.Obj().Pos())] {
			// A generated interface gets a method for each new call. apidiff allows that if a method is unexported.
			elements = append(elements, "generated()")
		}
		return text + block("interface", elements)
	case *types.Struct:
		direct, promoted := d.fields(self, u)
		if !types.Comparable(self) {
			direct = append(direct, "_ func()")
		}
		if len(promoted) == 0 {
			text += block("struct", direct)
			break
		}
		// Literals cannot set promoted fields, so these must stay apart. The pointer keeps the struct comparable.
		embedded := "_." + embeddedIn + t.Obj().Name()
		text += block("struct", append(direct, "*"+embedded+brackets(args))) + "\ntype " + embedded + params + " " + block("struct", promoted)
	default:
		text += d.expr(u)
	}
	ofValue := types.NewMethodSet(self)
	for m := range types.NewMethodSet(types.NewPointer(self)).Methods() {
		if !m.Obj().Exported() {
			continue
		}
		receiver := name + brackets(args)
		if ofValue.Lookup(nil, m.Obj().Name()) == nil {
			receiver = "*" + receiver
		}
		text += "\nfunc (" + receiver + ") " + m.Obj().Name() + d.signature(m.Type().(*types.Signature))
	}
	return text
}

// fields returns the exported fields of a struct: its own, and those that embedded structs provide.
func (d *declarer) fields(t types.Type, s *types.Struct) (direct, promoted []string) {
	for structs, i := []*types.Struct{s}, 0; i < len(structs); i++ {
		for f := range structs[i].Fields() {
			if selected, index, _ := types.LookupFieldOrMethod(t, true, nil, f.Name()); f.Exported() && selected == f {
				if line := f.Name() + " " + d.expr(f.Type()); len(index) == 1 {
					direct = append(direct, line)
				} else {
					promoted = append(promoted, line)
				}
			}
			inner := f.Type().Underlying()
			if p, ok := inner.(*types.Pointer); ok {
				inner = p.Elem().Underlying()
			}
			if inner, ok := inner.(*types.Struct); ok && f.Embedded() && !slices.Contains(structs, inner) {
				structs = append(structs, inner)
			}
		}
	}
	return direct, promoted
}

func block(keyword string, lines []string) string {
	if len(lines) == 0 {
		return keyword + "{}"
	}
	return keyword + " {\n\t" + strings.Join(lines, "\n\t") + "\n}"
}
