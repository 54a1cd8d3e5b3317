package decodedsize

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/pbjson"
)

// FuzzDecodedSize checks that the count refuses no small request that the decoders accept.
func FuzzDecodedSize(f *testing.F) {
	f.Add([]byte(`{"events":[{"namespaceSet":{"name":"a\\","labels":{"\"":"]"}}},{}],"session":1}`))
	f.Add([]byte(`]},{"\u0065vents":[[{"`))
	f.Add([]byte{0x0a, 0x02, 0x0a, 0x00, 0x0a, 0x7f})
	f.Fuzz(func(t *testing.T, b []byte) {
		b = b[:min(len(b), smallMessage)]
		request := new(varvev1.AppendRequest)
		if err := new(decodedSize).binary(b, layoutOf(request)); err != nil && proto.Unmarshal(b, request) == nil {
			t.Errorf("protobuf: %v", err)
		}
		b = append(bytes.Repeat([]byte(" "), smallMessage), b...)
		if err := CheckJSON(b, request); err != nil && pbjson.Unmarshal(b, request) == nil {
			t.Errorf("JSON: %v", err)
		}
	})
}
