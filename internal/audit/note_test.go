package audit

import (
	"slices"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// An answer shows the notes that users wrote shortly before the outcome changed, not much
// earlier or later ones.
func TestWhyShowsNotesBeforeTheChange(t *testing.T) {
	m := newMemory(t)
	note := func(stream, json string) log.Revision {
		return m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: json}}}))
	}
	m.must(m.join("one", 1))
	m.must(m.namespace("shop", map[string]string{"env": "prod"}))
	m.must(m.pod("one", "shop", "web", 5, map[string]string{"app": "other"}))
	m.must(m.pod("one", "shop", "db", 6, map[string]string{"app": "db"}, &eventpb.NamedPort{Name: "http", Protocol: 6, Port: 8080}))
	note("deploy/old", `"2.0"`)
	m.now += 2 * int64(noteSpan)
	note("deploy/shop", `"2.1 begins"`)
	deployed := note("deploy/shop", `"2.1"`)
	m.apply(guard) // denies
	note("deploy/shop", `"2.2"`)

	w, err := why(t, m, "shop/web", "shop/db", "8080", m.Newest())
	if err != nil {
		t.Fatal(err)
	}
	if w.Outcome != Denied || w.Flip == nil {
		t.Fatalf("%+v", w)
	}
	if len(w.Notes) != 1 || w.Notes[0].Revision != deployed || w.Notes[0].Text != `notes deploy/shop: "2.1"` {
		t.Errorf("notes %+v, want that of revision %d", w.Notes, deployed)
	}
	all, err := (&Auditor{Past: m}).Notes(t.Context(), m.Views[m.Newest()], 0)
	if err != nil || !slices.IsSortedFunc(all, func(a, b Event) int { return int(a.Revision) - int(b.Revision) }) || len(all) != 2 {
		t.Errorf("at the end: %+v, %v; want the newest of both streams", all, err)
	}
}
