package middleware

import (
	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/x/decodedsize"
)

// fullCodec is a connect.Codec with the optional methods that Connect looks for.
type fullCodec interface {
	connect.Codec
	MarshalAppend([]byte, any) ([]byte, error)
	MarshalStable(any) ([]byte, error)
	IsBinary() bool
}

// binaryCodec is [api.Codec] for requests: it refuses those above [decodedsize.MaxBytes].
type binaryCodec struct{ fullCodec }

// Unmarshal implements connect.Codec.
func (c binaryCodec) Unmarshal(b []byte, m any) error {
	request, isMessage := m.(proto.Message)
	if isMessage {
		if err := decodedsize.CheckBinary(b, request); err != nil {
			return err
		}
	}
	return c.fullCodec.Unmarshal(b, m)
}

// Codecs returns the option that gives a handler the server's codecs for protobuf and JSON.
func Codecs() connect.HandlerOption {
	binary := binaryCodec{api.Codec().(fullCodec)} //nolint:forcetypeassert // each test of the server would fail
	return connect.WithHandlerOptions(connect.WithCodec(binary), connect.WithCodec(JSONCodec{}))
}
