package fsm_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestBackendsDieWithTheirMachine(t *testing.T) {
	state := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: state}
	for i, name := range []string{"n1", "n2"} {
		w.Node(name, testevent.Node(name, func(n *eventpb.NodeJoined) {
			n.Addresses = [][]byte{{192, 0, 2, byte(i + 1)}, {192, 0, 2, byte(i + 101)}}
			n.TunnelAddresses = n.Addresses[:1]
		}))
	}
	assess := func(p *eventpb.NodeAssessed) log.Result {
		_, r := w.Try(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: p}})
		return r
	}
	add := func(node string, a ...byte) {
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: "web"}, Service: "web", Ports: new(eventpb.BackendPorts),
			Changed: []*eventpb.Backend{{Address: a, Node: node, Ready: true, Serving: true}},
		}}})
	}
	want := func(when, usable string) {
		var got []netip.Addr
		var ready int
		for l, b := range state.View().BackendsOf(fsm.ServiceRef{Namespace: "default", Name: "web"}) {
			ready = l.Ready
			if b.Usable() {
				got = append(got, b.Addr)
			}
		}
		if fmt.Sprint(got) != usable || ready != len(got) {
			t.Errorf("%s: %v are usable, and the list counts %d; want %s", when, got, ready, usable)
		}
	}
	add("n1", 10, 0, 0, 1)
	add("n2", 10, 0, 0, 2)
	add("", 192, 0, 2, 2)
	add("", 192, 0, 2, 102) // it may float
	assess(&eventpb.NodeAssessed{Name: "n2", Dead: true})
	add("n2", 10, 0, 0, 3)
	want("after the death", "[10.0.0.1 192.0.2.102]")
	assess(&eventpb.NodeAssessed{Name: "n2", Leaving: true})
	want("when it is back", "[10.0.0.1 10.0.0.2 10.0.0.3 192.0.2.2 192.0.2.102]")
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n2"}}})
	if found := state.View().Condition("n2"); found.Leaving {
		t.Errorf("a removed node has the condition %+v", found)
	}

	for reason, bad := range map[string]*eventpb.NodeAssessed{
		"no node of this cluster": {Name: "n2", Dead: true},
		"stale[0]":                {Name: "n1", Stale: []string{"10.0.0.1/8"}},
		"stale[1]":                {Name: "n1", Stale: []string{"10.0.0.2/32", "10.0.0.1/32"}},
		"stale_reason":            {Name: "n1", StaleReason: "\x1b"},
	} {
		if r := assess(bad); r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, reason) {
			t.Errorf("%v: %+v, want %s", bad, r, reason)
		}
	}
}
