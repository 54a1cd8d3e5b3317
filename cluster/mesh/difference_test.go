package mesh

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func TestAnEndpointWithHugeLabelsStopsNoOther(t *testing.T) {
	x := newTold(t)
	for _, f := range []fold{x.from, x.to} {
		enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{ManyLabels: true}}
		f.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	}
	x.from.join("w1", 1)
	for host, labels := range map[byte]int{1: 1000, 2: 4000} {
		x.from.apply(eventpb.Role_ROLE_NODE, "w1", testevent.Endpoint("w1", fmt.Sprint("p", labels), host, func(e *eventpb.EndpointCreated) {
			e.Ref.Namespace, e.Addresses = "shop", [][]byte{{10, 8, 1, host}}
			for i := range labels {
				e.Labels[fmt.Sprint("k", i)] = strings.Repeat("v", 63)
			}
		}))
	}
	x.hear()
	view := x.to.View()
	if _, ok := view.Endpoint(fsm.EndpointRef{Namespace: "west/shop", Name: "p1000"}); !ok {
		t.Error("the endpoint with 1,000 labels is missing")
	}
	west, _ := view.RemoteCluster("west")
	if refused := fmt.Sprint(x.mirror.refused(view, west, x.mirror.everything(view, "west"))); !strings.Contains(refused, "p4000") {
		t.Errorf("refused are %s, want p4000", refused)
	}
}
