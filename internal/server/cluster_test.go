package server

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Even an event about the node itself can harm others.
func TestWorkersTakeNothingFromOthers(t *testing.T) {
	k := newKit(t)
	k.endpoint(t, "db", "db", "10.244.0.7", 7)
	worker := &fsm.Node{Name: "w", ServerID: "sw", Worker: true, EndpointCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.3.0/24")}}
	joined := func(j *eventpb.NodeJoined) *eventpb.Event {
		j.Name, j.ServerId = "w", "sw"
		return &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: j}}
	}
	created := func(name string, addr ...byte) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
			Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Node: "w", Incarnation: 1 << 60, Addresses: [][]byte{addr},
		}}}
	}
	for name, c := range map[string]struct {
		event *eventpb.Event
		want  string // part of the error; empty: the event is allowed
	}{
		"the health of any backend": {&eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: &eventpb.BackendsChecked{
			Service: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Node: "w", InPlace: true, Failed: [][]byte{{10, 244, 0, 7}},
		}}}, "only the leader"},
		"a part of its range":       {joined(&eventpb.NodeJoined{EndpointCidrs: []string{"10.244.3.0/25"}}), ""},
		"addresses of the internet": {joined(&eventpb.NodeJoined{EndpointCidrs: []string{"10.244.3.0/24", "8.8.8.0/24"}}), "the cluster gave it"},
		"the rest of the pool": {&eventpb.Event{Payload: &eventpb.Event_NodeUpdated{NodeUpdated: &eventpb.NodeUpdated{
			Name: "w", EndpointCidrs: []string{"10.244.0.0/16"},
		}}}, "the cluster gave it"},
		"to be an API server":              {joined(&eventpb.NodeJoined{KubeApiserver: true}), "API server"},
		"an endpoint of its own":           {created("new", 10, 244, 3, 9), ""},
		"an endpoint of another node":      {created("db", 10, 244, 3, 9), "belongs to node " + testNode},
		"an endpoint with another address": {created("new", 8, 8, 8, 8), "the cluster gave it"},
	} {
		c.event.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "x"}
		c.event.Origin = &eventpb.Origin{Cluster: testCluster, Node: "w", ServerId: "sw"}
		b, err := log.Marshal(c.event)
		if err != nil {
			t.Fatal(err)
		}
		err = new(nodes.WorkerGuard).Permit(t.Context(), k.log.View(), worker, b)
		if (err == nil) != (c.want == "") || err != nil && (!errors.Is(err, log.ErrForbidden) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}
