package service

import (
	"maps"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func poolSet(cidr string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: &eventpb.EdgeSet{
		Ref:  &eventpb.EdgeRef{Kind: eventpb.EdgeKind_ADDRESS_POOL, Name: "lan"},
		Pool: &eventpb.AddressPool{Blocks: []*eventpb.AddressBlock{{Cidr: cidr}}},
	}}}
}

func TestMetricsOfPools(t *testing.T) {
	state := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: state}
	expect := func(used, available, unsatisfied float64) {
		t.Helper()
		got := map[*metrics.Series]float64{}
		scrape(nil, metrics.Scrape{View: state.View(), Set: func(s *metrics.Series, v float64, _ ...string) { got[s] = v }})
		want := map[*metrics.Series]float64{descPoolUsed: used, descPoolAvailable: available, descUnsatisfied: unsatisfied}
		if !maps.Equal(got, want) {
			t.Errorf("%g used, %g available, %g unsatisfied", got[descPoolUsed], got[descPoolAvailable], got[descUnsatisfied])
		}
	}
	w.Admin(poolSet("203.0.113.0/31"))
	for _, name := range []string{"a", "b", "c"} {
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: name}, Type: eventpb.ServiceType_LOAD_BALANCER, Ipv4FromPool: true,
			Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		}}})
	}
	expect(2, 0, 1)
	w.Admin(poolSet("203.0.113.0/24"))
	expect(3, 253, 0)
}
