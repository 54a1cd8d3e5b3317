package logcmd

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

// The events of `log append` are the same in an array, and one after the other.
func FuzzParseEvents(f *testing.F) {
	f.Add([]byte(`{"note": {"stream": "a", "json": "1"}} [{"requestId": "r"}, {}]`))
	f.Add([]byte(`[[{}]] null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		events, err := parseEvents(input.File{Name: "f", Text: text})
		if err != nil {
			return
		}
		var docs [][]byte
		for _, e := range events {
			doc, err := pbjson.Marshal(e)
			if err != nil {
				t.Fatal(err)
			}
			docs = append(docs, doc)
		}
		for _, written := range [][]byte{bytes.Join(docs, nil), fmt.Appendf(nil, "[%s]", bytes.Join(docs, []byte(",")))} {
			again, err := parseEvents(input.File{Name: "f", Text: written})
			if err != nil || !slices.EqualFunc(events, again, func(a, b *eventpb.Event) bool { return proto.Equal(a, b) }) {
				t.Errorf("%s was read as %v, %v; want %v", written, again, err, events)
			}
		}
	})
}
