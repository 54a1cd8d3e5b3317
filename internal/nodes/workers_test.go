package nodes

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Root on a machine that never votes has the node's certificate, and can send any event.
func TestWorkersStateOwnFactsAlone(t *testing.T) {
	worker := &fsm.Node{Name: "w", ServerID: "sw", Worker: true}
	const node, admin = eventpb.Role_ROLE_NODE, eventpb.Role_ROLE_ADMIN
	joined := func(name, server string) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: name, ServerId: server}}}
	}
	for name, c := range map[string]struct {
		event        *eventpb.Event
		role         eventpb.Role
		node, server string
		ok           bool
	}{
		"its own fact": {joined("w", "sw"), node, "w", "sw", true},
		"of its DNS proxy": {
			&eventpb.Event{Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: "w"}}}, node, "w", "", true,
		},
		"another node's":     {joined("n1", "s1"), node, "n1", "s1", false},
		"as another machine": {joined("w", "new"), node, "w", "new", false},
		"that it left, to vote later": {
			&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "w"}}}, node, "w", "sw", false,
		},
		"that it needs more addresses": {
			&eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: "w"}}}, node, "w", "sw", true,
		},
		"which addresses it gets": {
			&eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: "w", EndpointCidr: "10.0.0.0/8"}}},
			node, "w", "sw", false,
		},
		"its fallback": {
			&eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "kubernetes/fallback/w", Json: "1"}}}, node, "w", "sw", true,
		},
		"another node's fallback": {
			&eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "kubernetes/fallback/v", Json: "1"}}}, node, "w", "sw", false,
		},
		"a note": {
			&eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "a", Json: "1"}}}, node, "w", "sw", false,
		},
		"a policy, as an admin": {
			&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: new(eventpb.PolicyDeleted)}}, admin, "w", "sw", false,
		},
		"that a node left, as an admin": {
			&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n1"}}}, admin, "w", "sw", false,
		},
	} {
		c.event.Actor = &eventpb.Actor{Role: c.role, Name: "x"}
		c.event.Origin = &eventpb.Origin{Cluster: "test", Node: c.node, ServerId: c.server}
		b, err := log.Marshal(c.event)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkWorkerEvent(fsm.New("test").View(), worker, b); (err == nil) != c.ok || (err != nil && !errors.Is(err, log.ErrForbidden)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWorkerGetsOnlyTheRangeOfItsOrchestrator(t *testing.T) {
	s := new(WorkerGuard)
	s.NodeRanges = func(context.Context, string) ([]netip.Prefix, error) {
		return []netip.Prefix{netip.MustParsePrefix("10.244.4.0/24"), netip.MustParsePrefix("192.0.2.0/24")}, nil
	}
	for _, c := range []struct {
		node, cidr string
		ok         bool
	}{{"w", "10.244.4.0/24", true}, {"w", "10.244.5.0/24", false}, {"w", "192.0.2.0/24", true}, {"other", "10.244.4.0/24", false}} {
		b, err := log.Marshal(&eventpb.Event{
			Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "x"}, Origin: &eventpb.Origin{Cluster: "test", Node: "w", ServerId: "sw"},
			Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: c.node, EndpointCidr: c.cidr}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Permit(t.Context(), fsm.New("test").View(), &fsm.Node{Name: "w", ServerID: "sw", Worker: true}, b); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
