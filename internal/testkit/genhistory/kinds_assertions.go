package genhistory

import (
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

func (w *kindsWriter) setAssertion() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: &eventpb.AssertionSet{
		Ref:    &eventpb.AssertionRef{Namespace: "default", Name: pick(w, "db", "web")},
		Expect: pick(w, eventpb.AssertionSet_ONLY, eventpb.AssertionSet_NEVER, eventpb.AssertionSet_ALWAYS),
		From:   []string{pick(w, "selector:app=web", "namespace:default")},
		To:     "selector:app=db",
		Ports:  []string{pick(w, "80", "53/udp")},
	}}})
}

func (w *kindsWriter) deleteAssertion() {
	if a := pick(w, slices.Collect(w.view().Assertions())...); a != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_AssertionDeleted{AssertionDeleted: &eventpb.AssertionDeleted{Ref: a.Set.Ref}}})
	}
}
