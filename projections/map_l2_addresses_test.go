package projections

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// Each step is checked in tables that follow the changes, and in tables from scratch.
func TestL2Addresses(t *testing.T) {
	h, following := newHistory(t), New("one")
	policy := func(name string, p *eventpb.L2Policy) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_EdgeSet{
			EdgeSet: &eventpb.EdgeSet{Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_L2_POLICY, Name: name}, L2Policy: p},
		}}
	}
	service := func(external ...[]byte) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref:  &eventpb.ServiceRef{Namespace: "default", Name: "web"},
			Type: eventpb.ServiceType_CLUSTER_IP, ClusterIps: [][]byte{{10, 96, 0, 1}}, ExternalIps: external,
			Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		}}}
	}
	move := func(node string, addrs ...[]byte) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_AddressesMoved{
			AddressesMoved: &eventpb.AddressesMoved{Moves: []*eventpb.AddressMove{{Node: node, Addresses: addrs}}},
		}}
	}
	label := &eventpb.Event{
		Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: "one", Labels: map[string]string{"edge": "yes"}}},
	}
	address, ofNode := []byte{198, 51, 100, 1}, []byte{10, 0, 0, 1}
	const row = "198.51.100.1: since revision %d, interfaces %s"
	const eth = "871e469e60cdc037" // the id of "^eth". Nodes sign digests of these rows, so it must never change
	for _, step := range []struct {
		name  string
		event *eventpb.Event
		want  string
	}{
		{"a service", service(ofNode, address), ""},
		{"an owner without a policy", move("one", address, ofNode), ""},
		{"a policy for other addresses", policy("a", &eventpb.L2Policy{LoadBalancerIps: true}), ""},
		{"one that names interfaces", policy("b", &eventpb.L2Policy{ExternalIps: true, Interfaces: []string{"^eth"}}), fmt.Sprintf(row, 3, eth)},
		{
			"one for other nodes",
			policy("c", &eventpb.L2Policy{ExternalIps: true, NodeSelector: &eventpb.Selector{
				Requirements: []*eventpb.Requirement{{Key: "edge", Operator: eventpb.Requirement_EXISTS}},
			}}), fmt.Sprintf(row, 3, eth),
		},
		{"which now selects the node", label, fmt.Sprintf(row, 3, "all")},
		{"no owner", move("", address), ""},
		{"the owner again", move("one", address), fmt.Sprintf(row, 9, "all")},
		{"the service gives the address up", service(ofNode), ""},
	} {
		testevent.Writer{T: t, Cluster: "default", State: h.state}.Admin(step.event)
		v := h.state.View()
		followed, _, err := following.Update(v)
		if err != nil {
			t.Fatal(err)
		}
		built, err := Build(v, "one")
		if err != nil || built.Digest() != followed.Digest() {
			t.Fatalf("%s: the tables from scratch differ: %v", step.name, err)
		}
		var got []string
		for r := range L2AddressMap.In(followed).All() {
			got = append(got, L2AddressMap.KeyText(v, r.Key)+": "+L2AddressMap.ValueText(v, r.Value))
			if !slices.IsSorted(r.Cause.Events) || len(r.Cause.Events) < 3 {
				t.Errorf("%s: caused by %v, want the service, the move and the policies", step.name, r.Cause.Events)
			}
		}
		if strings.Join(got, "\n") != step.want {
			t.Errorf("%s: %q, want %q", step.name, got, step.want)
		}
	}
}
