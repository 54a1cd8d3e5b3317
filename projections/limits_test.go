package projections

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// Tables that follow each change equal those that are built anew.
func TestLimitsAndIsolationAreFollowed(t *testing.T) {
	t.Parallel()
	h, p := newHistory(t), New("one")
	label := func(role string) func() {
		return func() {
			h.admin(&eventpb.Event{
				Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: "one", Labels: map[string]string{"role": role}}},
			})
		}
	}
	const http = `ingress: [{toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /a}]}}]}]`
	h.fact("one", testevent.Endpoint("one", "client", 9))
	h.rulesForAll("enableDefaultDeny: {ingress: false}, " + http)
	for i, step := range []struct {
		do     func()
		served bool
	}{
		{func() {
			h.service(func(s *eventpb.ServiceSet) {
				s.Annotations = map[string]string{vip.AnnotationNodeSelector: "role=edge"}
			})
		}, true},
		{func() {
			h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
				CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()},
			}})
		}, false},
		{label("edge"), true},
		{label("inner"), false},
		{func() { h.rulesForAll(http) }, false},
	} {
		step.do()
		followed, _, err := p.Update(h.state.View())
		if err != nil {
			t.Fatal(err)
		}
		built, err := Build(h.state.View(), "one")
		if err != nil || built.Digest() != followed.Digest() || FrontendMap.table(built).Len() > 0 != step.served {
			t.Errorf("step %d: %d frontends, %d if they are followed; %v", i, FrontendMap.table(built).Len(), FrontendMap.table(followed).Len(), err)
		}
	}
}
