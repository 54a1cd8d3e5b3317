package jsonapi

import (
	"cmp"
	"go/types"
	"reflect"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

// shape collects the fields of a document. Their paths are those of jq: ".items[].name".
type shape struct {
	module *source.Module
	codec  codec
	fields fact.Set
}

// addValue adds the fields of a value. Unlike its type, the literal of a map tells its keys.
func (s shape) addValue(path string, v flow.Value) {
	t := pointee(v.Type())
	_, isMap := t.Underlying().(*types.Map)
	if !isMap && !types.IsInterface(t) {
		s.addType(path, t, nil)
		return
	}
	for _, origin := range v.Origins() {
		t := pointee(origin.Type())
		s.addType(path, t, nil)
		if _, ok := t.Underlying().(*types.Map); ok {
			entries, _ := origin.Fields()
			for key, entry := range entries {
				s.addValue(path+"."+key, entry)
			}
		}
	}
}

// addType adds the fields of a type. outer has the types that contain it, to end a recursion.
func (s shape) addType(path string, t types.Type, outer []types.Type) {
	t = pointee(t)
	if slices.Contains(outer, t) {
		s.set(path, "an object")
		return
	}
	outer = append(slices.Clip(outer), t)
	verb := "Unmarshal"
	if s.codec.writes {
		verb = "Marshal"
	}
	switch {
	case hasMethod(t, verb+"Text"):
		s.set(path, "a string")
	case hasMethod(t, verb+"JSON"), types.IsInterface(t):
		s.set(path, "any value")
	case s.codec.protobuf && path != "" && hasMethod(t, "ProtoReflect"):
		s.set(path, "a message "+t.(*types.Named).Obj().Name()) // protoapi has its fields
	default:
		s.addPlain(path, t, outer)
	}
}

// addPlain adds a type that has no encoding of its own.
func (s shape) addPlain(path string, t types.Type, outer []types.Type) {
	switch u := t.Underlying().(type) {
	case *types.Basic:
		switch {
		case u.Info()&types.IsString != 0:
			s.set(path, "a string")
		case u.Info()&types.IsBoolean != 0:
			s.set(path, "a boolean")
		case s.codec.protobuf:
			s.set(path, types.TypeString(t, (*types.Package).Name)) // protojson writes enums and 64 bits as strings
		default:
			s.set(path, "a number")
		}
	case *types.Struct:
		// The fields of another module's type are not ours to keep, unless a type of ours embeds it.
		if s.set(path, "an object"); s.isOwn(t) {
			s.addFields(path, u, outer)
		}
	case *types.Map:
		if s.set(path, "an object"); !types.IsInterface(u.Elem()) {
			s.addType(path+"[]", u.Elem(), outer)
		}
	case interface{ Elem() types.Type }:
		if types.Identical(t.Underlying(), types.NewSlice(types.Typ[types.Byte])) {
			s.set(path, "a string")
			break
		}
		s.set(path, "a list")
		s.addType(path+"[]", u.Elem(), outer)
	}
}

func (s shape) addFields(path string, t *types.Struct, outer []types.Type) {
	for i := range t.NumFields() {
		field, tags := t.Field(i), reflect.StructTag(t.Tag(i))
		options := strings.Split(tags.Get(s.codec.tag), ",")
		name, options := options[0], options[1:]
		inner, isStruct := pointee(field.Type()).Underlying().(*types.Struct)
		isPromoted := field.Embedded() && name == "" && s.codec.tag == "json"
		switch {
		case name == "-":
		case isStruct && (slices.Contains(options, "inline") || isPromoted):
			s.addFields(path, inner, outer)
		case !field.Exported():
		case tags.Get("protobuf_oneof") != "" && s.codec.protobuf:
			s.addOneof(path, field, outer)
		case s.codec.protobuf:
			for _, key := range []string{",name=", ",json="} {
				if _, rest, ok := strings.Cut(tags.Get("protobuf"), key); ok {
					name, _, _ = strings.Cut(rest, ",")
				}
			}
			s.addType(path+"."+name, field.Type(), outer)
		default:
			if name == "" && s.codec.tag == "yaml" {
				name = strings.ToLower(field.Name())
			}
			name = path + "." + cmp.Or(name, field.Name())
			if slices.Contains(options, "string") {
				s.set(name, "a string")
			} else {
				s.addType(name, field.Type(), outer)
			}
			if s.codec.writes && !slices.Contains(options, "omitempty") && !slices.Contains(options, "omitzero") {
				s.fields[name+" even if empty"] = ""
			}
		}
	}
}

// addOneof adds the members of a oneof. Each has a struct that implements the field's interface.
func (s shape) addOneof(path string, field *types.Var, outer []types.Type) {
	scope := field.Pkg().Scope()
	for _, name := range scope.Names() {
		t := scope.Lookup(name).Type()
		if member, ok := t.Underlying().(*types.Struct); ok && types.AssignableTo(types.NewPointer(t), field.Type()) {
			s.addFields(path, member, outer)
		}
	}
}

// set notes the type of a field. A field has several types if a command prints several documents.
func (s shape) set(path, description string) {
	list := []string{description}
	if before, ok := s.fields[path]; ok {
		list = append(list, strings.Split(before, " or ")...)
	}
	slices.Sort(list)
	s.fields[path] = strings.Join(slices.Compact(list), " or ")
}

func (s shape) isOwn(t types.Type) bool {
	named, ok := t.(*types.Named)
	return !ok || strings.HasPrefix(named.Obj().Pkg().Path(), s.module.Path+"/")
}

func pointee(t types.Type) types.Type {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		return pointee(p.Elem())
	}
	return types.Unalias(t)
}

func hasMethod(t types.Type, name string) bool {
	method, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
	return method != nil
}
