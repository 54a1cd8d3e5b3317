// Package jsonapi describes the JSON and YAML documents that a module writes and reads.
package jsonapi

import (
	"go/ast"
	"go/types"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

// codec is a way to encode or decode a document.
type codec struct {
	tag      string // key of the struct tags
	writes   bool
	protobuf bool
}

// codecOf returns the codec that a call uses, and the document. ok is false for any other expression.
func codecOf(call flow.Value) (c codec, document flow.Value, ok bool) {
	f := call.Callee()
	if f == nil || f.Pkg() == nil {
		return c, document, false
	}
	switch path := f.Pkg().Path(); {
	case path == "encoding/json", path == "encoding/json/v2", path == "sigs.k8s.io/yaml":
		c.tag = "json"
	case strings.HasPrefix(path, "go.yaml.in/yaml/"):
		c.tag = "yaml"
	case strings.HasSuffix(path, "/internal/input") && strings.HasPrefix(f.Name(), "Decode"):
		return codec{tag: "yaml"}, call.Args()[1], true
	case strings.HasSuffix(path, "/protojson"), strings.HasSuffix(path, "/internal/pbjson"):
		c.tag, c.protobuf = "json", true
	default:
		return c, document, false
	}
	switch args := call.Args(); f.Name() {
	case "Marshal", "MarshalIndent", "MarshalWhole", "Encode":
		c.writes = true
		return c, args[0], true
	case "Decode":
		return c, args[0], true
	case "Unmarshal", "UnmarshalStrict":
		return c, args[min(1, len(args)-1)], true
	}
	return c, document, false
}

// Documents finds documents in a module.
type Documents struct {
	module *source.Module
	code   *flow.Code
	search *flow.Search
}

// Find prepares the search for documents.
func Find(m *source.Module, code *flow.Code) *Documents {
	return &Documents{m, code, code.Search(func(v flow.Value) bool {
		_, _, ok := codecOf(v)
		return ok
	})}
}

// WrittenBy returns the fields of the JSON documents that a piece of code writes, by their paths. The path of
// the document itself is empty.
func (d *Documents) WrittenBy(root flow.Root) fact.Set {
	fields := fact.Set{}
	d.search.From(root, func(call flow.Value) {
		if c, document, _ := codecOf(call); c.writes && c.tag == "json" {
			shape{d.module, c, fields}.addValue("", document)
		}
	})
	return fields
}

// Describe returns facts such as "json integrations/cni.config .socket", for all that is given to an encoder or
// decoder, and for the exported types with JSON tags. A document has the name of its type, or else of its function.
func (d *Documents) Describe() fact.Set {
	documents := map[string]fact.Set{}
	add := func(name string, c codec, fill func(shape)) {
		name = c.tag + " " + strings.TrimPrefix(name, d.module.Path+"/")
		if documents[name] == nil {
			documents[name] = fact.Set{}
		}
		fill(shape{d.module, c, documents[name]})
	}
	for _, root := range d.code.Roots {
		// A package that talks to Kubernetes sends it objects whose fields Kubernetes defines.
		if importsPrefix(root, "k8s.io/client-go/") {
			continue
		}
		d.search.From(root, func(call flow.Value) {
			c, document, _ := codecOf(call)
			if c.protobuf {
				return
			}
			for _, origin := range originsOf(document) {
				named, isNamed := elementOf(origin.Type()).(*types.Named)
				f, inFunction := root.Node.(*ast.FuncDecl)
				isInside := func(e ast.Expr) bool { return f.Pos() <= e.Pos() && e.Pos() < f.End() }
				switch {
				case isNamed && named.Obj().Pkg() != nil && named.Obj().Parent() == named.Obj().Pkg().Scope():
					add(named.Obj().Pkg().Path()+"."+named.Obj().Name(), c, func(s shape) { s.addType("", named, nil) })
				case c.writes && inFunction && isInside(origin.Expr):
					add(root.Package.PkgPath+"."+f.Name.Name, c, func(s shape) { s.addValue("", origin) })
				}
				// What a function reads into a type of its own is a part of another program's document.
			}
		})
	}
	for _, p := range d.module.Product() {
		for _, name := range p.Types.Scope().Names() {
			if o, ok := p.Types.Scope().Lookup(name).(*types.TypeName); ok && o.Exported() && d.module.IsPublic(p) && hasTags(o.Type()) {
				add(p.PkgPath+"."+name, codec{tag: "json", writes: true}, func(s shape) { s.addType("", o.Type(), nil) })
			}
		}
	}
	facts := fact.Set{}
	for name, fields := range documents {
		if hasFields(fields) {
			Add(facts, name, fields)
		}
	}
	return facts
}

// Add adds the fields of a document to facts.
func Add(facts fact.Set, document string, fields fact.Set) {
	for path, description := range fields {
		facts[strings.TrimSuffix(document+" "+path, " ")] = description
	}
}

// originsOf returns v itself if its type is a struct, and else the expressions that may tell more than its type.
func originsOf(v flow.Value) []flow.Value {
	if _, ok := elementOf(v.Type()).Underlying().(*types.Struct); ok {
		return []flow.Value{v}
	}
	return v.Origins()
}

// elementOf looks through pointers and slices.
func elementOf(t types.Type) types.Type {
	if list, ok := pointee(t).(*types.Slice); ok {
		return elementOf(list.Elem())
	}
	return pointee(t)
}

func importsPrefix(root flow.Root, prefix string) bool {
	for path := range root.Package.Imports {
		if strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return false
}

func hasTags(t types.Type) bool {
	s, ok := t.Underlying().(*types.Struct)
	for i := 0; ok && i < s.NumFields(); i++ {
		if strings.Contains(s.Tag(i), `json:"`) {
			return !hasMethod(t, "ProtoReflect")
		}
	}
	return false
}

func hasFields(fields fact.Set) bool {
	for path := range fields {
		if strings.Contains(path, ".") {
			return true
		}
	}
	return false
}
