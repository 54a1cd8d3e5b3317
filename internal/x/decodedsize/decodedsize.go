// Package decodedsize adds up what the objects and lists of an encoded message would take in memory. An empty object has
// two bytes in a message, and hundreds in memory. So a codec first counts, and decodes a message only if it is within a
// limit. The count allocates nothing for an item.
package decodedsize

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/varve-net/varve/internal/x/input"
)

// MaxBytes is the most memory for the objects and lists of one decoded message, without the bytes of its texts.
const MaxBytes = 128 << 20

const (
	// smallMessage is the size up to which a message cannot reach MaxBytes, so that it needs no count.
	smallMessage = 16 << 10
	// The memory of an item of a list, and of an entry of a map, with the room that they leave for growth.
	listItemBytes = 32
	mapEntryBytes = 96
	// unknownBytes is assumed for an object whose type is not known.
	unknownBytes = 1024
)

// layout has what the count needs to know of a type of messages.
type layout struct {
	bytes    int
	byNumber map[protowire.Number]*field
	byName   map[string]*field // both names that JSON accepts
}

// field is a field of a message. The fields of a map's entry count as those of a message.
type field struct {
	name      string
	itemBytes int     // for each item of a list or a map; 0 for a single value
	packable  bool    // a list of numbers
	isMap     bool    // then message is the layout of an entry
	message   *layout // nil for a scalar
}

var layouts sync.Map // *layout by protoreflect.FullName

func layoutOf(m proto.Message) *layout {
	d := m.ProtoReflect().Descriptor()
	known, ok := layouts.Load(d.FullName())
	if !ok {
		known, _ = layouts.LoadOrStore(d.FullName(), newLayout(d, map[protoreflect.FullName]*layout{}))
	}
	return known.(*layout) //nolint:forcetypeassert // the map has nothing else
}

// newLayout returns the layout of a type. begun has those that are being made, since types can contain themselves.
func newLayout(d protoreflect.MessageDescriptor, begun map[protoreflect.FullName]*layout) *layout {
	if begun[d.FullName()] != nil {
		return begun[d.FullName()]
	}
	l := &layout{byNumber: map[protowire.Number]*field{}, byName: map[string]*field{}}
	begun[d.FullName()] = l
	goType, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err == nil { // the entry of a map has no type in Go
		l.bytes = int(reflect.TypeOf(goType.Zero().Interface()).Elem().Size()) //nolint:gosec // a struct is small
	}
	for i := range d.Fields().Len() {
		fd := d.Fields().Get(i)
		f := &field{name: string(fd.Name()), isMap: fd.IsMap()}
		if fd.Message() != nil {
			f.message = newLayout(fd.Message(), begun)
		}
		switch {
		case fd.IsMap():
			f.itemBytes = mapEntryBytes
		case fd.IsList():
			f.itemBytes = listItemBytes
			f.packable = f.message == nil && fd.Kind() != protoreflect.StringKind && fd.Kind() != protoreflect.BytesKind
		}
		l.byNumber[fd.Number()], l.byName[f.name], l.byName[fd.JSONName()] = f, f, f
	}
	return l
}

// decodedSize adds up the memory of a message.
type decodedSize struct {
	bytes int
	path  []*field // from the message to the value that is being counted
}

// add counts some memory.
func (s *decodedSize) add(bytes int) error {
	s.bytes += bytes
	if s.bytes <= MaxBytes {
		return nil
	}
	return fmt.Errorf("%s: too many items: the decoded message would take more than %d MiB; send fewer at once",
		s.where(), MaxBytes>>20)
}

// enter counts the beginning of a value of f, whose end is leave.
func (s *decodedSize) enter(f *field) error {
	if len(s.path) == input.MaxDepth {
		return fmt.Errorf("%s: nested on more than %d levels; use fewer", s.path[0].name, input.MaxDepth)
	}
	s.path = append(s.path, f)
	return nil
}

func (s *decodedSize) leave() { s.path = s.path[:len(s.path)-1] }

// where returns the path to the innermost list or map.
func (s *decodedSize) where() string {
	var names []string
	last := 0
	for _, f := range s.path {
		names = append(names, f.name)
		if f.itemBytes > 0 || last == 0 {
			last = len(names)
		}
	}
	return strings.Join(names[:last], ".")
}

// CheckBinary returns an error if a message in the binary encoding is too large to decode into m.
func CheckBinary(b []byte, m proto.Message) error {
	if len(b) <= smallMessage {
		return nil
	}
	return new(decodedSize).binary(b, layoutOf(m))
}

// binary counts the fields of a message.
func (s *decodedSize) binary(b []byte, l *layout) error {
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return s.broken(n)
		}
		encoded, f := b[:n], l.byNumber[number]
		b = b[n:]
		if f == nil || (f.itemBytes == 0 && f.message == nil) {
			continue
		}
		var value []byte
		if kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(encoded)
			value, _ = protowire.ConsumeBytes(encoded[tag:])
		}
		if err := s.binaryValue(value, f); err != nil {
			return err
		}
	}
	return nil
}

// broken refuses what cannot be counted, since a decoder might accept it.
func (s *decodedSize) broken(code int) error {
	return fmt.Errorf("%s: %w; check the client's encoder", cmp.Or(s.where(), "message"), protowire.ParseError(code))
}

// binaryValue counts a message, an item of a list, or packed numbers.
func (s *decodedSize) binaryValue(value []byte, f *field) error {
	if err := s.enter(f); err != nil {
		return err
	}
	defer s.leave()
	if f.packable {
		const numberBytes = 8 // in memory; each has at least one in the message
		return s.add(max(f.itemBytes, numberBytes*len(value)))
	}
	if f.message == nil {
		return s.add(f.itemBytes)
	}
	if err := s.add(f.itemBytes + f.message.bytes); err != nil {
		return err
	}
	return s.binary(value, f.message)
}
