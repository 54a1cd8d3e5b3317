package middleware

import (
	"bytes"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/x/decodedsize"
	"github.com/varve-net/varve/internal/x/pbjson"
)

// JSONCodec is like Connect's JSON codec, with two differences. An unknown field is an error, so that a
// typing mistake such as "adresses" is noticed; Connect ignores it. And the output is the same in every
// build. It refuses a request above [decodedsize.MaxBytes].
type JSONCodec struct{}

// Name returns the name of Connect's own codec, which this one replaces.
func (JSONCodec) Name() string { return "json" }

// Marshal implements connect.Codec.
func (JSONCodec) Marshal(m any) ([]byte, error) {
	p, ok := m.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is no message", m)
	}
	return pbjson.Marshal(p)
}

// Unmarshal implements connect.Codec.
func (JSONCodec) Unmarshal(b []byte, m any) error {
	p, ok := m.(proto.Message)
	if !ok {
		return fmt.Errorf("%T is no message", m)
	}
	// Editors and shells on Windows write a byte order mark. RFC 8259, section 8.1, lets a parser ignore it.
	if b = bytes.TrimPrefix(b, []byte("\ufeff")); len(b) == 0 {
		return fmt.Errorf("empty body; send at least {}")
	}
	if err := decodedsize.CheckJSON(b, p); err != nil {
		return err
	}
	return pbjson.Unmarshal(b, p)
}

// IsBinary implements Connect's stableCodec: JSON is text.
func (JSONCodec) IsBinary() bool { return false }

// MarshalStable implements Connect's stableCodec. GET requests put it in the URL.
func (c JSONCodec) MarshalStable(m any) ([]byte, error) { return c.Marshal(m) }
