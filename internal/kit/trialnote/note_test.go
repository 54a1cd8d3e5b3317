package trialnote

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/log/eventpb"
)

func FuzzRead(f *testing.F) {
	f.Add(Prefix+"shop", `{"policy":"np/shop/web","of":1}`)
	f.Fuzz(func(t *testing.T, stream, text string) {
		e := &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: text}}}
		if got := Sentence(e); got != "" && !strings.HasPrefix(stream, Prefix) {
			t.Errorf("outside of its streams: %q", got)
		}
	})
}
