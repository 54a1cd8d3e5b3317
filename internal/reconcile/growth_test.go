//go:build linux

package reconcile

import (
	"fmt"
	"maps"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

func TestGrowthFor(t *testing.T) {
	need := projections.Need{"has room": 75, "nearly full": 76, "far too small": 500, "beyond memory": 5000, "configured": 100}
	capacity := map[string]int{}
	for name := range need {
		capacity[name] = 100
	}
	got := growthFor(need, capacity, map[string]uint32{"configured": 100}, 2000)
	if want := (Growth{"nearly full": 200, "far too small": 800, "beyond memory": 1600}); !maps.Equal(got, want) {
		t.Errorf("%v; want: %v", got, want)
	}
}

func TestLargestSizes(t *testing.T) {
	got := largestSizes(map[string]int{"grows": 100, "configured": 100}, map[string]uint32{"configured": 100}, 2000)
	if want := (map[string]int{"grows": 1600, "configured": 100}); !maps.Equal(got, want) {
		t.Errorf("%v; want: %v", got, want)
	}
}

func TestGrowthForState(t *testing.T) {
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"))
	for i := range byte(5) {
		w.Node("n1", testevent.Endpoint("n1", fmt.Sprint("web", i), 1+i, func(e *eventpb.EndpointCreated) { e.Labels["app"] = "web" }))
	}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref:             &eventpb.ServiceRef{Namespace: "default", Name: "web"},
		Type:            eventpb.ServiceType_CLUSTER_IP,
		ClusterIps:      [][]byte{{10, 96, 0, 1}},
		Ports:           []*eventpb.ServicePort{{Protocol: uint32(policy.ProtoTCP), Port: 80}},
		Selector:        map[string]string{"app": "web"},
		SelectEndpoints: true,
	}}})
	got := GrowthForState(state.View(), map[string]int{"backends": 4, "slots": 4, "policy": 4}, nil)
	if want := (Growth{"backends": 8, "slots": 8}); !maps.Equal(got, want) {
		t.Errorf("%v; want: %v", got, want)
	}
	if got := GrowthForState(state.View(), map[string]int{"backends": 5, "slots": 4}, map[string]uint32{"slots": 4}); len(got) > 0 {
		t.Errorf("%v for maps that fit or are configured", got)
	}
}
