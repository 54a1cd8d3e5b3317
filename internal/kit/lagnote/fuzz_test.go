package lagnote

import (
	"testing"

	"github.com/varve-net/varve/log/eventpb"
)

// No note makes a reader panic, and none of a user counts.
func FuzzRead(f *testing.F) {
	f.Add(Streams+"/n1/behind", `{"confirmed":7}`)
	f.Fuzz(func(t *testing.T, stream, text string) {
		e := &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: text}}}
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE}
		if got := Sentence(e); got != "" && !IsReserved(stream) {
			t.Errorf("outside of its streams: %q", got)
		}
		e.Actor.Role = eventpb.Role_ROLE_ADMIN
		if got := Sentence(e); got != "" {
			t.Errorf("by a user: %q", got)
		}
	})
}
