package log

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"sync"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log/eventpb"
)

// schema describes which bytes are a valid encoding of a message. It is built once, from
// the message's descriptor. Its checks are stricter than those of the generated decoder.
type schema struct {
	name    string
	fields  []schemaField // by field number
	hasMaps bool          // in this message or in one inside it
}

type schemaField struct {
	known bool
	kind  fieldKind
	wire  protowire.Type
	// once is a bit for a field that may be given only once; the fields of a oneof share
	// one bit. 0 for repeated fields, which may come several times.
	once  uint64
	isMap bool
	msg   *schema
	name  string
}

type fieldKind uint8

const (
	kindBytes fieldKind = iota
	kindString
	kindMessage
	kindBool
	kindEnum
	kindUint32
	kindVarint64
)

var (
	schemas        = buildSchemas()
	eventSchema    = schemas[(&eventpb.Event{}).ProtoReflect().Descriptor().FullName()]
	snapshotSchema = schemas[(&eventpb.SnapshotRecord{}).ProtoReflect().Descriptor().FullName()]
)

func schemaOf(m Message) (*schema, error) {
	name := m.ProtoReflect().Descriptor().FullName()
	if s := schemas[name]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("%w: %s is no message of the log", ErrInvalid, name)
}

// newer is the name of a field that this build treats as unknown. Only internal/testkit/testbin sets it, with the linker, to
// simulate an older version.
var newer string

func canRead(f protoreflect.FieldDescriptor) bool { return string(f.FullName()) != newer }

func buildSchemas() map[protoreflect.FullName]*schema {
	out := map[protoreflect.FullName]*schema{}
	messages := eventpb.File_log_eventpb_event_proto.Messages()
	for i := range messages.Len() {
		buildSchema(messages.Get(i), out)
	}
	return out
}

// buildSchema panics at start-up if a descriptor has something that schemas do not support.
// Then every test of this package fails.
func buildSchema(md protoreflect.MessageDescriptor, out map[protoreflect.FullName]*schema) *schema {
	if s := out[md.FullName()]; s != nil {
		return s
	}
	s := &schema{name: string(md.FullName())}
	out[md.FullName()] = s
	fds := md.Fields()
	for i := range fds.Len() {
		fd := fds.Get(i)
		if !canRead(fd) {
			continue
		}
		f := schemaField{known: true, isMap: fd.IsMap(), name: string(fd.Name())}
		switch fd.Kind() {
		case protoreflect.BytesKind:
			f.kind, f.wire = kindBytes, protowire.BytesType
		case protoreflect.StringKind:
			f.kind, f.wire = kindString, protowire.BytesType
		case protoreflect.MessageKind:
			f.kind, f.wire = kindMessage, protowire.BytesType
			f.msg = buildSchema(fd.Message(), out)
			s.hasMaps = s.hasMaps || f.isMap || f.msg.hasMaps
		case protoreflect.BoolKind:
			f.kind = kindBool
		case protoreflect.EnumKind:
			f.kind = kindEnum
		case protoreflect.Uint32Kind:
			f.kind = kindUint32
		case protoreflect.Uint64Kind, protoreflect.Int64Kind:
			f.kind = kindVarint64
		default:
			panic(fmt.Sprintf("log: field %s is of a type that the log does not use", fd.FullName()))
		}
		if fd.IsList() && f.wire == protowire.VarintType {
			panic(fmt.Sprintf("log: field %s: the log does not support repeated numbers", fd.FullName()))
		}
		if !fd.IsList() && !f.isMap {
			f.once = 1 << i
			if o := fd.ContainingOneof(); o != nil {
				f.once = 1 << o.Fields().Get(0).Index()
			}
			if f.once == 0 {
				panic(fmt.Sprintf("log: field %s: only the fields of an earlier oneof may follow the first 64", fd.FullName()))
			}
		}
		for len(s.fields) <= int(fd.Number()) {
			s.fields = append(s.fields, schemaField{})
		}
		s.fields[fd.Number()] = f
	}
	return s
}

// check returns nil if b is a valid encoding, ErrUpgradeNeeded if its only fault is a field
// that this version does not know, else ErrCorrupt.
func (s *schema) check(b []byte) error {
	var unknown error
	if err := s.scan(b, &unknown); err != nil {
		return err
	}
	return unknown
}

func (s *schema) scan(b []byte, unknown *error) error {
	var seen uint64
	for len(b) > 0 {
		num, wire, n := protowire.Number(b[0]>>3), protowire.Type(b[0]&7), 1
		if b[0] >= 0x80 || num == 0 { // most tags have one byte
			num, wire, n = protowire.ConsumeTag(b)
		}
		if n < 0 {
			return corruptf("%s: tag: %v", s.name, protowire.ParseError(n))
		}
		b = b[n:]
		if int(num) >= len(s.fields) || !s.fields[num].known {
			if wire == protowire.StartGroupType || wire == protowire.EndGroupType {
				return corruptf("%s: field %d: groups are not supported", s.name, num)
			}
			if n = protowire.ConsumeFieldValue(num, wire, b); n < 0 {
				return corruptf("%s: field %d: %v", s.name, num, protowire.ParseError(n))
			}
			if *unknown == nil {
				*unknown = fmt.Errorf("%s: field %d is unknown to this version: %w", s.name, num, ErrUpgradeNeeded)
			}
			b = b[n:]
			continue
		}
		f := &s.fields[num]
		if wire != f.wire {
			return corruptf("%s: %s: wire type %d, want %d", s.name, f.name, wire, f.wire)
		}
		if seen&f.once != 0 {
			return corruptf("%s: %s: given twice, or together with another field of its oneof", s.name, f.name)
		}
		seen |= f.once
		if f.wire == protowire.VarintType {
			v, n := protowire.ConsumeVarint(b)
			if n < 0 {
				return corruptf("%s: %s: %v", s.name, f.name, protowire.ParseError(n))
			}
			if !f.inRange(v) {
				return corruptf("%s: %s: %d is out of range", s.name, f.name, v)
			}
			b = b[n:]
			continue
		}
		var v []byte
		if len(b) > 0 && int(b[0]) < min(0x80, len(b)) { // most lengths have one byte
			v, n = b[1:1+b[0]], 1+int(b[0])
		} else {
			v, n = protowire.ConsumeBytes(b)
		}
		if n < 0 {
			return corruptf("%s: %s: %v", s.name, f.name, protowire.ParseError(n))
		}
		switch f.kind {
		case kindString:
			if !utf8.Valid(v) {
				return corruptf("%s: %s: not UTF-8", s.name, f.name)
			}
		case kindMessage:
			if err := f.msg.scan(v, unknown); err != nil {
				return err
			}
		default:
		}
		b = b[n:]
	}
	return nil
}

func (f *schemaField) inRange(v uint64) bool {
	switch f.kind {
	case kindBool:
		return v <= 1
	case kindEnum: // negative numbers take ten bytes; no enum has them
		return v <= math.MaxInt32
	case kindUint32:
		return v <= math.MaxUint32
	default:
		return true
	}
}

// mapsSorted reports whether the entries of every map in b are sorted by key, so that
// sortMaps would change nothing. b must have passed check.
func (s *schema) mapsSorted(b []byte) bool {
	if !s.hasMaps {
		return true
	}
	var field protowire.Number // of the previous entry; 0 if the previous field is not a map
	var key []byte
	for len(b) > 0 {
		num, body, n := nextField(b)
		if n < 0 || int(num) >= len(s.fields) {
			return false
		}
		switch f := &s.fields[num]; {
		case f.isMap:
			last := key
			key = entryKey(body)
			if num == field && bytes.Compare(last, key) > 0 {
				return false
			}
			field = num
		case f.msg != nil && !f.msg.mapsSorted(body):
			return false
		default:
			field = 0
		}
		b = b[n:]
	}
	return true
}

// mapEntry is an encoded entry of a map, with its tag.
type mapEntry struct {
	key, bytes []byte
}

// mapSorter has the buffers that sorting needs.
type mapSorter struct {
	run    []mapEntry // consecutive entries of one map
	sorted []byte
}

var mapSorters = sync.Pool{New: func() any { return new(mapSorter) }}

// sort writes the entries of the run back to b, sorted, and empties the run. b has exactly
// these entries.
func (m *mapSorter) sort(b []byte) {
	if !slices.IsSortedFunc(m.run, compareEntries) {
		slices.SortStableFunc(m.run, compareEntries)
		m.sorted = m.sorted[:0]
		for _, e := range m.run {
			m.sorted = append(m.sorted, e.bytes...)
		}
		copy(b, m.sorted)
	}
	clear(m.run)
	m.run = m.run[:0]
}

// maxPooledEntries limits the memory that an idle mapSorter keeps: this many entries, with 64
// bytes for each.
const maxPooledEntries = 256

func (m *mapSorter) release() {
	m.run = m.run[:0]
	if cap(m.run) <= maxPooledEntries && cap(m.sorted) <= 64*maxPooledEntries {
		mapSorters.Put(m)
	}
}

// sortMaps sorts the entries of every map in b by key. b must have passed check. Only whole
// entries change places, so every length in b stays right.
func (s *schema) sortMaps(b []byte) {
	if !s.hasMaps {
		return
	}
	m := mapSorters.Get().(*mapSorter)
	defer m.release()
	m.sortAll(s, b)
}

func (m *mapSorter) sortAll(s *schema, b []byte) {
	var field protowire.Number // the map that the run belongs to
	start, pos := 0, 0         // the run is b[start:pos]
	for pos < len(b) {
		num, body, n := nextField(b[pos:])
		if n < 0 || int(num) >= len(s.fields) {
			return
		}
		f := &s.fields[num]
		if len(m.run) > 0 && num != field {
			m.sort(b[start:pos])
		}
		if f.isMap {
			if len(m.run) == 0 {
				start, field = pos, num
			}
			m.run = append(m.run, mapEntry{entryKey(body), b[pos : pos+n]})
		} else if f.msg != nil && f.msg.hasMaps {
			m.sortAll(f.msg, body) // the run is empty
		}
		pos += n
	}
	if len(m.run) > 0 {
		m.sort(b[start:pos])
	}
}

// nextField returns the number of the first field, its value if that has a length, and its whole size; a negative size if b has none.
func nextField(b []byte) (num protowire.Number, body []byte, size int) {
	if len(b) >= 2 && b[0]|b[1] < 0x80 { // the usual case: tag and length have one byte each
		num, end := protowire.Number(b[0]>>3), 2+int(b[1])
		switch wire := protowire.Type(b[0] & 7); {
		case wire == protowire.VarintType:
			return num, nil, 2
		case wire == protowire.BytesType && end <= len(b):
			return num, b[2:end], end
		}
	}
	num, wire, n := protowire.ConsumeTag(b)
	if n < 0 {
		return 0, nil, n
	}
	if wire == protowire.BytesType {
		body, size = protowire.ConsumeBytes(b[n:])
	} else {
		size = protowire.ConsumeFieldValue(num, wire, b[n:])
	}
	if size < 0 {
		return 0, nil, size
	}
	return num, body, n + size
}

func compareEntries(a, b mapEntry) int { return bytes.Compare(a.key, b.key) }

// entryKey returns the key (field 1) of a map entry. The key must be a string.
func entryKey(entry []byte) []byte {
	for len(entry) > 0 {
		num, body, n := nextField(entry)
		if n < 0 {
			return nil
		}
		if num == 1 && body != nil {
			return body
		}
		entry = entry[n:]
	}
	return nil
}
