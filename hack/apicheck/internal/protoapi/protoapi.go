// Package protoapi describes the protobuf messages, enums and services of a module.
package protoapi

import (
	"fmt"
	"go/constant"
	"go/types"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

// Describe reads the descriptors that protoc-gen-go has put into the generated code. The names of the
// facts are "proto" and a full name, such as "proto varve.v1.Endpoint.name".
func Describe(m *source.Module) (fact.Set, error) {
	facts := fact.Set{}
	for _, p := range m.Packages {
		for _, name := range p.Types.Scope().Names() {
			c, ok := p.Types.Scope().Lookup(name).(*types.Const)
			if !ok || !strings.HasSuffix(name, "_proto_rawDesc") {
				continue
			}
			file := new(descriptorpb.FileDescriptorProto)
			if err := proto.Unmarshal([]byte(constant.StringVal(c.Val())), file); err != nil {
				return nil, fmt.Errorf("%s.%s: %w", p.PkgPath, name, err)
			}
			scope := "proto " + file.GetPackage()
			addTypes(facts, scope, file.GetMessageType(), file.GetEnumType())
			addServices(facts, scope, file.GetService())
		}
	}
	return facts, nil
}

func addTypes(facts fact.Set, scope string, messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto) {
	for _, m := range messages {
		name := scope + "." + m.GetName()
		facts[name] = "a message"
		if m.GetOptions().GetMapEntry() {
			facts[name] = "the entry of a map"
		}
		for _, f := range m.GetField() {
			facts[name+"."+f.GetName()] = describeField(m, f)
		}
		addTypes(facts, name, m.GetNestedType(), m.GetEnumType())
	}
	for _, e := range enums {
		name := scope + "." + e.GetName()
		facts[name] = "an enum"
		for _, v := range e.GetValue() {
			facts[name+"."+v.GetName()] = fmt.Sprint("value ", v.GetNumber())
		}
	}
}

func describeField(m *descriptorpb.DescriptorProto, f *descriptorpb.FieldDescriptorProto) string {
	text := strings.TrimPrefix(f.GetTypeName(), ".")
	if text == "" {
		text = strings.ToLower(strings.TrimPrefix(f.GetType().String(), "TYPE_"))
	}
	switch {
	case f.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REPEATED:
		text = "repeated " + text
	case f.GetProto3Optional():
		text = "optional " + text
	case f.OneofIndex != nil:
		text += " in oneof " + m.GetOneofDecl()[f.GetOneofIndex()].GetName()
	}
	text += fmt.Sprint(" = ", f.GetNumber())
	if f.GetJsonName() != f.GetName() {
		text += " (JSON " + f.GetJsonName() + ")"
	}
	return text
}

func addServices(facts fact.Set, scope string, services []*descriptorpb.ServiceDescriptorProto) {
	message := func(name string, stream bool) string {
		name = strings.TrimPrefix(name, ".")
		if stream {
			return "stream " + name
		}
		return name
	}
	for _, s := range services {
		facts[scope+"."+s.GetName()] = "a service"
		for _, m := range s.GetMethod() {
			name := scope + "." + s.GetName() + "." + m.GetName()
			facts[name] = fmt.Sprintf("rpc(%s) returns (%s)",
				message(m.GetInputType(), m.GetClientStreaming()), message(m.GetOutputType(), m.GetServerStreaming()))
			if m.GetOptions().GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS {
				facts[name+" with GET"] = ""
			}
		}
	}
}
