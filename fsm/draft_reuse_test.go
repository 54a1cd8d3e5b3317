package fsm_test

import (
	"errors"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// Other nodes do not know a draft, and would give the rules of the old endpoint to the new one.
func TestADraftGivesAnAddressOnlyToItsIdentity(t *testing.T) {
	for app, want := range map[string]error{"web": nil, "db": fsm.ErrNeedsLog} {
		s := fsm.New("test")
		w := testevent.Writer{T: t, Cluster: "test", State: s}
		w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 2), testevent.Endpoint("n1", "db", 3))
		draft := s.View().Draft()
		apply := func(e *eventpb.Event) error {
			r, _ := w.Try(eventpb.Role_ROLE_NODE, "n1", e)
			return draft.Apply(r.Event)
		}
		deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: 1}
		if err := apply(&eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}}); err != nil {
			t.Fatal(err)
		}
		next := testevent.Endpoint("n1", app, 2, func(e *eventpb.EndpointCreated) { e.Ref.Name = "next" })
		if err := apply(next); !errors.Is(err, want) {
			t.Errorf("%s at the address of web: %v", app, err)
		}
	}
}
