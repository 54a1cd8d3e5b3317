package metrics

import (
	"testing"

	"github.com/varve-net/varve/log/eventpb"
)

func pool(cidr string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: &eventpb.EdgeSet{
		Ref:  &eventpb.EdgeRef{Kind: eventpb.EdgeKind_ADDRESS_POOL, Name: "lan"},
		Pool: &eventpb.AddressPool{Blocks: []*eventpb.AddressBlock{{Cidr: cidr}}},
	}}}
}

func TestPools(t *testing.T) {
	k := newKit(t)
	k.attach()
	k.mustAppend(pool("203.0.113.0/31"))
	for _, name := range []string{"a", "b", "c"} {
		k.mustAppend(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: name}, Type: eventpb.ServiceType_LOAD_BALANCER, Ipv4FromPool: true,
			Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		}}})
	}
	k.expect(map[string]float64{"lbipam_ips_used lan": 2, "lbipam_ips_available lan": 0, "lbipam_services_unsatisfied": 1})
	k.mustAppend(pool("203.0.113.0/24"))
	k.expect(map[string]float64{"lbipam_ips_used lan": 3, "lbipam_ips_available lan": 253, "lbipam_services_unsatisfied": 0})
}
