package reconcile

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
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

func TestFitsGrown(t *testing.T) {
	capacity, configured := map[string]int{"grows": 100, "configured": 100}, map[string]uint32{"configured": 100}
	for name, most := range map[string]int{"grows": 1600, "configured": 100} {
		if err := fitsGrown(projections.Need{name: most}, capacity, configured, 2000); err != nil {
			t.Error(err)
		}
		err := fitsGrown(projections.Need{name: most + 1}, capacity, configured, 2000)
		if full, ok := errors.AsType[*datapath.FullError](err); !ok || full.Map != name || full.MaxEntries != most {
			t.Errorf("%d rows in map %q: %v", most+1, name, err)
		}
	}
}

func TestCheckRoomLooksAtTheNodeOfTheSubjects(t *testing.T) {
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n0", testevent.Node("n0"))
	w.Node("n1", testevent.Node("n1"))
	w.Node("n1", testevent.Endpoint("n1", "web", 1))
	policies, _, err := policy.Parse("",
		[]byte(`{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, metadata: {name: p},
  spec: {tier: Admin, priority: 1, subject: {namespaces: {}},
    egress: [{action: Deny, to: [{namespaces: {}}], protocols: [{tcp: {destinationPort: {range: {start: 1, end: 65534}}}}]}]}}`),
		policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	check := func(size int) error {
		return checkRoom(&projections.Tables{Node: "n0"}, state.View(), policies, func(need projections.Need) error {
			return fitsGrown(need, map[string]int{"policy": size}, nil, size)
		})
	}
	if err := check(1000); err != nil {
		t.Error(err)
	}
	if err := check(10); !errors.Is(err, datapath.ErrMapFull) || !strings.HasPrefix(err.Error(), "node n1,") {
		t.Errorf("with a small map: %v", err)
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
