package trial

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// without returns now as it would be without a change from before to after. What was overwritten since stays.
func without[M proto.Message](now, after, before M) M {
	out, _ := proto.Clone(now).(M)
	undoFields(out.ProtoReflect(), after.ProtoReflect(), before.ProtoReflect())
	return out
}

func undoFields(now, after, before protoreflect.Message) {
	fields := now.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		same := func(a, b protoreflect.Message) bool { return a.Has(f) == b.Has(f) && a.Get(f).Equal(b.Get(f)) }
		switch {
		case same(after, before):
		case f.IsMap():
			undoEntries(now.Mutable(f).Map(), after.Get(f).Map(), before.Get(f).Map())
		case f.IsList():
			undoItems(now.Mutable(f).List(), items(after.Get(f).List()), items(before.Get(f).List()))
		case same(now, after) && before.Has(f):
			now.Set(f, copyOf(before.Get(f)))
		case same(now, after):
			now.Clear(f)
		case f.Message() != nil && now.Has(f) && after.Has(f) && before.Has(f):
			undoFields(now.Mutable(f).Message(), after.Get(f).Message(), before.Get(f).Message())
		}
	}
}

func undoEntries(now, after, before protoreflect.Map) {
	undo := func(key protoreflect.MapKey, _ protoreflect.Value) bool {
		switch {
		case !now.Get(key).Equal(after.Get(key)):
		case before.Has(key):
			now.Set(key, copyOf(before.Get(key)))
		default:
			now.Clear(key)
		}
		return true
	}
	after.Range(undo)
	before.Range(undo)
}

// undoItems goes by position if no list has another length, and otherwise by value.
func undoItems(list protoreflect.List, after, before []protoreflect.Value) {
	now := items(list)
	switch {
	case slices.EqualFunc(now, after, protoreflect.Value.Equal):
		now = before
	case len(now) == len(after) && len(after) == len(before):
		for i, item := range now {
			if m, ok := item.Interface().(protoreflect.Message); ok {
				undoFields(m, after[i].Message(), before[i].Message())
			} else if item.Equal(after[i]) {
				now[i] = before[i]
			}
		}
	default:
		now = append(except(now, except(after, before)), except(except(before, after), now)...)
	}
	list.Truncate(0)
	for _, item := range now {
		list.Append(copyOf(item))
	}
}

func items(list protoreflect.List) (out []protoreflect.Value) {
	for i := range list.Len() {
		out = append(out, list.Get(i))
	}
	return out
}

func except(all, some []protoreflect.Value) []protoreflect.Value {
	return slices.DeleteFunc(slices.Clone(all), func(v protoreflect.Value) bool { return slices.ContainsFunc(some, v.Equal) })
}

// copyOf copies a message, because Views share theirs.
func copyOf(v protoreflect.Value) protoreflect.Value {
	if m, ok := v.Interface().(protoreflect.Message); ok {
		return protoreflect.ValueOfMessage(proto.Clone(m.Interface()).ProtoReflect())
	}
	return v
}
