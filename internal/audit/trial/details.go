package trial

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Details says what a change has done to the fields of its object: "label app from web to www". It is empty for a change
// that adds or deletes the object, or that has several objects. It has no value of an HTTP rule, which may be a token.
func (c *Change) Details() []string {
	switch {
	case c.Pod != nil:
		return messageDetails(c.Pod.Before, c.Pod.After)
	case c.Node != nil:
		return messageDetails(c.Node.Before, c.Node.After)
	case c.Settings != nil:
		return messageDetails(c.Settings.Before, c.Settings.After)
	case len(c.Objects) != 1 || c.Objects[0].From == nil || c.Objects[0].To == nil:
		return nil
	case c.Policy != nil:
		return c.Policy.details()
	}
	value := func(object proto.Message) proto.Message {
		m := object.ProtoReflect()
		return m.Get(m.WhichOneof(m.Descriptor().Oneofs().ByName("value"))).Message().Interface()
	}
	return messageDetails(value(c.Objects[0].To), value(c.Objects[0].From))
}

// fields has values by their names.
type fields map[string]string

// on is the value of a flag that is set. No text of a user has it.
const on = "\x00"

// differences describes how other fields differ from f, by name.
func (f fields) differences(next fields) (all []string) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(f)), maps.Keys(next))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		before, had := f[name]
		after, has := next[name]
		switch {
		case had == has && before == after:
		case before == on:
			all = append(all, name+" turned off")
		case after == on:
			all = append(all, name+" turned on")
		case !had:
			all = append(all, strings.TrimSpace(name+" "+after)+" added")
		case !has:
			all = append(all, strings.TrimSpace(name+" "+before)+" removed")
		default:
			all = append(all, fmt.Sprintf("%s from %s to %s", name, before, after))
		}
	}
	return all
}

func messageDetails(before, after proto.Message) []string {
	was, is := fields{}, fields{}
	was.addMessage("", before.ProtoReflect())
	is.addMessage("", after.ProtoReflect())
	return was.differences(is)
}

// addMessage adds the fields that are set. prefix is the path to the message.
func (f fields) addMessage(prefix string, m protoreflect.Message) {
	for field, value := range m.Range {
		name := strings.ReplaceAll(string(field.Name()), "_", "-")
		switch {
		case name == "manifest" || name == "uid":
		case name == "set": // the message only wraps it
			f.addMessage(prefix, value.Message())
		case field.IsMap():
			for key, entry := range value.Map().Range {
				f.addValue(prefix+strings.TrimSuffix(name, "s")+" "+key.String(), entry)
			}
		case field.IsList():
			f.addList(prefix+name, value.List())
		default:
			f.addValue(prefix+name, enumName(field, value))
		}
	}
}

// addList adds each message by its name or index, and other items as one value.
func (f fields) addList(path string, list protoreflect.List) {
	var texts []string
	for i := range list.Len() {
		m, isMessage := list.Get(i).Interface().(protoreflect.Message)
		if !isMessage {
			texts = append(texts, textOf(list.Get(i)))
			continue
		}
		key := fmt.Sprint(i)
		if name := m.Descriptor().Fields().ByName("name"); name != nil && m.Has(name) {
			key = m.Get(name).String()
		}
		f.addMessage(path+"["+key+"].", m)
		delete(f, path+"["+key+"].name")
	}
	if texts != nil {
		f[path] = strings.Join(texts, ",")
	}
}

func (f fields) addValue(path string, value protoreflect.Value) {
	if m, ok := value.Interface().(protoreflect.Message); ok {
		f.addMessage(path+".", m)
		return
	}
	f[path] = textOf(value)
}

// enumName returns the name of an enum's value, and any other value as it is.
func enumName(field protoreflect.FieldDescriptor, value protoreflect.Value) protoreflect.Value {
	if field.Enum() == nil || field.Enum().Values().ByNumber(value.Enum()) == nil {
		return value
	}
	return protoreflect.ValueOfString(string(field.Enum().Values().ByNumber(value.Enum()).Name()))
}

func textOf(value protoreflect.Value) string {
	switch v := value.Interface().(type) {
	case bool:
		return on
	case []byte:
		if addr, ok := netip.AddrFromSlice(v); ok {
			return addr.String()
		}
		return fmt.Sprintf("%x", v)
	}
	return value.String()
}
