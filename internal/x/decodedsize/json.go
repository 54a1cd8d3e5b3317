package decodedsize

import (
	"bytes"
	"cmp"

	"google.golang.org/protobuf/proto"
)

// unknownField stands for a name that the layout lacks. The decoder refuses it, unless it only has escapes.
var unknownField = &field{name: "?", itemBytes: mapEntryBytes, message: &layout{bytes: unknownBytes}}

// jsonLevel is an object or an array that has begun.
type jsonLevel struct {
	of      *field  // whose value it is
	message *layout // nil for a list or a map
	isArray bool
	entered bool   // it has added to the path
	next    *field // of the value that comes next; nil while a name does
}

// CheckJSON returns an error if a message in JSON is too large to decode into m. It does not check the syntax: the
// decoder stops at the first mistake, and up to there the count is right.
func CheckJSON(b []byte, m proto.Message) error {
	if len(b) <= smallMessage {
		return nil
	}
	s := jsonSize{levels: []jsonLevel{{isArray: true, of: new(field), next: &field{message: layoutOf(m)}}}}
	for i := 0; i < len(b); i++ {
		var err error
		switch b[i] {
		case '"':
			end := endOfString(b, i+1)
			s.text(b[i+1 : end])
			i = end
		case '{', '[':
			err = s.begin(b[i] == '[')
		case ',':
			err = s.item()
		case '}', ']':
			s.end()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// endOfString returns the position of the quote that ends a string, or the length of b.
func endOfString(b []byte, start int) int {
	for at := start; ; at++ {
		n := bytes.IndexByte(b[at:], '"')
		if n < 0 {
			return len(b)
		}
		at += n
		escapes := at - start - len(bytes.TrimRight(b[start:at], `\`))
		if escapes%2 == 0 {
			return at
		}
	}
}

// jsonSize is a decodedSize that knows its place in a JSON text. The first level is around the request.
type jsonSize struct {
	decodedSize
	levels []jsonLevel
}

func (s *jsonSize) top() *jsonLevel { return &s.levels[len(s.levels)-1] }

// text takes a string. Only a name matters.
func (s *jsonSize) text(text []byte) {
	at := s.top()
	if at.next == nil && at.message != nil {
		at.next = cmp.Or(at.message.byName[string(text)], unknownField)
	}
}

// begin counts an object or an array, with its first item.
func (s *jsonSize) begin(isArray bool) error {
	f := cmp.Or(s.top().next, unknownField)
	level, bytes := jsonLevel{of: f, isArray: isArray}, f.itemBytes
	switch {
	case isArray:
		level.next = f
	case f.isMap:
		level.next = f.message.byName["value"]
	default:
		level.message = cmp.Or(f.message, unknownField.message)
		bytes = level.message.bytes
	}
	if !s.top().isArray || isArray { // an object in a list has the name of the list
		if err := s.enter(f); err != nil {
			return err
		}
		level.entered = true
	}
	s.levels = append(s.levels, level)
	return s.add(bytes)
}

// item counts what follows a comma.
func (s *jsonSize) item() error {
	at := s.top()
	if at.message != nil {
		at.next = nil
		return nil
	}
	return s.add(at.of.itemBytes)
}

func (s *jsonSize) end() {
	if len(s.levels) == 1 {
		return
	}
	if s.top().entered {
		s.leave()
	}
	s.levels = s.levels[:len(s.levels)-1]
}
