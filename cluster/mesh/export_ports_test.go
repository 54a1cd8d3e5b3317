package mesh

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// targets returns each address and port of each backend.
func targets(v fsm.View) (out []string) {
	for l := range v.BackendLists() {
		for b := range v.BackendsIn(l.Ref) {
			for _, p := range l.PortsOf(b) {
				out = append(out, fmt.Sprint(l.Service, b.Addr, p))
			}
		}
	}
	slices.Sort(out)
	return out
}

// Another cluster knows the port of each backend, also if the service names it and the endpoints give it different numbers.
func TestNamedTargetPortsAreExported(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		x, shared := newTold(t), false
		x.from.join("w1", 1)
		small := func(name string, most int) byte { return byte(rapid.IntRange(0, most).Draw(t, name)) }
		for i := range rapid.IntRange(1, 30).Draw(t, "events") {
			switch host := 2 + small("pod", 3); small("event", 9) {
			case 0, 1, 2, 3:
				x.from.apply(eventpb.Role_ROLE_NODE, "w1", testevent.Endpoint("w1", fmt.Sprint("p", host), host, func(e *eventpb.EndpointCreated) {
					e.Ref.Namespace, e.Incarnation, e.Addresses = "shop", uint64(i)+1, [][]byte{{10, 8, 1, host}}
					e.Labels["app"] = []string{"a", "a", "b"}[small("app", 2)]
					e.NamedPorts = []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: 8080 + uint32(small("port", 2))}}
				}))
			case 4, 5:
				shared = small("local", 3) != 3
				x.from.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
					Ref:             &eventpb.ServiceRef{Namespace: "shop", Name: "web"},
					Type:            eventpb.ServiceType_CLUSTER_IP,
					Ports:           []*eventpb.ServicePort{{Protocol: 6, Port: 80, TargetName: []string{"http", "http", "none", ""}[small("target", 3)]}},
					Annotations:     map[string]string{"service.cilium.io/global": fmt.Sprint(shared)},
					Selector:        map[string]string{"app": "a"},
					SelectEndpoints: true,
				}}})
			case 6:
				x.mirror = nil // the connection was lost
			default:
				x.hear()
			}
		}
		x.hear()
		var want []string
		if shared {
			want = targets(x.from.View())
		}
		if got := targets(x.to.View()); !slices.Equal(got, want) {
			t.Fatalf("the other cluster knows %q, want %q", got, want)
		}
		for l := range x.to.View().BackendLists() {
			if !shared || (l.Ready == 0 && l.Ref.Name != "west/~web") {
				t.Fatalf("the list %s is left over", l.Ref)
			}
		}
	})
}
