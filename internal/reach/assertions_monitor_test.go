package reach

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func TestAViolationBetweenTwoRoundsCounts(t *testing.T) {
	t.Parallel()
	l := memlog.New(t, "default")
	l.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 1), testevent.Endpoint("n1", "db", 2))
	timeNS := l.View().TimeNS()
	add := func(e *eventpb.Event) {
		timeNS++ // events of one time are an atomic group
		e.TimeUnixNs = timeNS
		l.Admin(e)
	}
	admit := func(rules string) {
		add(testevent.Policies(t, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, "+
			"spec: {podSelector: {}, ingress: ["+rules+"]}}")[0])
	}
	m := &monitor{log: l, logger: slog.New(slog.DiscardHandler), seen: l.View()}
	ref := fsm.EndpointRef{Namespace: "default", Name: "a"}
	want := func(state assertion.State, count uint64) {
		t.Helper()
		for m.seen.Revision() != l.View().Revision() {
			m.round(t.Context())
		}
		if got := m.last.Load(); got.statuses[0].State != state || got.counts[ref] != count {
			t.Errorf("got %+v; want %s after %d violations", got, state, count)
		}
	}
	admit("")
	add(&eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: &eventpb.AssertionSet{
		Ref: &eventpb.AssertionRef{Namespace: "default", Name: "a"}, Expect: eventpb.AssertionSet_NEVER, From: []string{"web"}, To: "db",
	}}})
	want(assertion.Kept, 0)
	for range chunk {
		admit("{}")
		admit("")
	}
	want(assertion.Kept, chunk)
	admit("{}")
	if _, err := m.status(t.Context()); err == nil || !strings.Contains(err.Error(), "default/web -> default/db") {
		t.Errorf("the status before the next round: %v", err)
	}
	want(assertion.Violated, chunk+1)
	m.begin(t.Context(), l.View())
	admit("{}, {}")
	want(assertion.Violated, chunk+1)
}
