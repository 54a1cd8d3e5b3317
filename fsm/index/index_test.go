package index

import (
	"fmt"
	"slices"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func apply(t *testing.T, state *fsm.State, e *eventpb.Event) {
	t.Helper()
	e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, &eventpb.Origin{Cluster: "test", Node: "n1"}
	var err error
	e.Stream, err = log.StreamOf(e)
	if err != nil {
		t.Fatal(err)
	}
	b, err := log.Marshal(e)
	if err != nil {
		t.Fatal(err)
	}
	if _, r, err := state.Apply(b); err != nil || r.Outcome != log.OutcomeApplied {
		t.Fatalf("%v: %+v, %v", e, r, err)
	}
}

func ref(i int) *eventpb.ServiceRef {
	return &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("s", i)}
}

func set(i int, port uint32) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: ref(i), Type: eventpb.ServiceType_CLUSTER_IP, Headless: true, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: port}},
	}}}
}

func TestIndexLooksOnlyAtChangedServices(t *testing.T) {
	t.Parallel()
	secure := func(s *fsm.Service) bool { return s.Set.Ports[0].Port%1000 == 443 }
	looks := 0
	index := Services(func(s *fsm.Service) bool { looks++; return secure(s) })
	check := func(view fsm.View, mostLooks int) {
		t.Helper()
		looks = 0
		want := slices.DeleteFunc(slices.Collect(view.Services()), func(s *fsm.Service) bool { return !secure(s) })
		if got := index.In(view); !slices.Equal(got, want) || looks > mostLooks {
			t.Fatalf("revision %d: got %v after %d looks, want %v after at most %d", view.Revision(), got, looks, want, mostLooks)
		}
	}
	state := fsm.New("test")
	for i := range 100 {
		apply(t, state, set(i, 80))
	}
	first := state.View()
	check(first, 100)
	for _, e := range []*eventpb.Event{
		set(7, 443), set(3, 443), set(100, 443), set(7, 8443), set(3, 80),
		{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: ref(100)}}},
	} {
		apply(t, state, e)
		check(state.View(), 2)
	}
	check(first, 100) // no journal leads back to an older view
}

// A timer may come so late that the journal has forgotten its last view.
func TestChangesOfOtherTablesCostNothing(t *testing.T) {
	t.Parallel()
	looks, computed := 0, 0
	index := Services(func(*fsm.Service) bool { looks++; return true })
	var memo Memo[int]
	state := fsm.New("test")
	ask := func(want int) {
		t.Helper()
		count := func(v fsm.View) int { computed++; return len(slices.Collect(v.Services())) }
		if a, b := index.Len(state.View()), memo.Of(state.View(), fsm.ChangeService, count); a != want || b != want {
			t.Fatalf("%d and %d services, want %d", a, b, want)
		}
	}
	apply(t, state, set(1, 80))
	ask(1)
	for i := range 20_000 {
		apply(t, state, &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: fmt.Sprint("n", i)}}})
	}
	ask(1)
	apply(t, state, set(2, 80))
	ask(2)
	if looks != 2 || computed != 2 {
		t.Errorf("%d looks and %d computations, want 2 of each", looks, computed)
	}
}
