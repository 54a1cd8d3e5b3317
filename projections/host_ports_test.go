package projections

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// drawHostPorts draws ports and addresses that services and nodes also get.
func drawHostPorts(t *rapid.T) (ports []*eventpb.HostPort) {
	addresses := [][]byte{nil, nil, make([]byte, 4), make([]byte, 16), {127, 0, 0, 1}, {10, 0, 0, 1}, {10, 0, 0, 2}, {169, 254, 20, 10}}
	for range rapid.IntRange(0, 2).Draw(t, "host ports") {
		ports = append(ports, &eventpb.HostPort{
			Address:       rapid.SampledFrom(addresses).Draw(t, "host address"),
			Protocol:      6,
			Port:          rapid.SampledFrom([]uint32{80, 30080}).Draw(t, "host port"),
			ContainerPort: rapid.Uint32Range(80, 81).Draw(t, "container port"),
		})
	}
	return ports
}

func TestHostPorts(t *testing.T) {
	h := newHistory(t)
	followed := map[string]*Projection{"one": New("one"), "two": New("two")}
	join := func(node string, address, local []byte) {
		joined := &eventpb.NodeJoined{Name: node, Addresses: [][]byte{address}, LocalAddresses: [][]byte{local}}
		h.fact(node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
	}
	publish := func(name string, last byte, address []byte) {
		h.fact("one", testevent.Endpoint("one", name, last, func(e *eventpb.EndpointCreated) {
			e.HostPorts = []*eventpb.HostPort{{Address: address, Protocol: 6, Port: 30080, ContainerPort: 80}}
		}))
	}
	// want compares each host port of a node, as "address scope", with the backend for new connections.
	want := func(what, node string, frontends map[string]string) {
		t.Helper()
		v := h.state.View()
		tables, _, err := followed[node].Update(v)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		ready, got := map[string]string{}, map[string]string{}
		for row := range BackendMap.In(tables).All() {
			if key := strings.Fields(BackendMap.KeyText(v, row.Key)); row.Value[0] == tierUsable {
				ready[key[0]] += key[1]
			}
		}
		for row := range FrontendMap.In(tables).All() {
			if key := strings.Fields(FrontendMap.KeyText(v, row.Key)); strings.HasSuffix(FrontendMap.ValueText(v, row.Value), "host-port") {
				got[key[0]+" "+key[3]] = ready[FrontendMap.Values()[0].Text(v, row.Value)]
			}
		}
		if diff := cmp.Diff(frontends, got); diff != "" {
			t.Errorf("%s, node %s (-want +got):\n%s", what, node, diff)
		}
	}
	const older, newer = "10.0.0.11", "10.0.0.12"
	join("one", []byte{10, 0, 0, 1}, []byte{172, 17, 0, 1})
	join("two", []byte{10, 0, 0, 2}, []byte{172, 17, 0, 1})
	publish("thief", 10, []byte{10, 0, 0, 2})
	want("the address of another machine", "one", map[string]string{})
	want("the address of another machine", "two", map[string]string{})

	publish("older", 11, nil)
	publish("newer", 12, []byte{10, 0, 0, 1})
	want("two claims", "one", map[string]string{
		"10.0.0.1 inside": newer, "10.0.0.1 outside": newer, "172.17.0.1 inside": older, "172.17.0.1 outside": older, "127.0.0.1 inside": older,
	})
	want("two claims", "two", map[string]string{"10.0.0.1 inside": newer})

	join("one", []byte{10, 0, 0, 3}, []byte{172, 17, 0, 1})
	want("a new address", "two", map[string]string{"10.0.0.3 inside": older})

	h.service(func(s *eventpb.ServiceSet) {
		s.Ports, s.ExternalIps = []*eventpb.ServicePort{{Protocol: 6, Port: 30080, NodePort: 30081}}, [][]byte{{10, 0, 0, 3}}
	})
	want("an external IP", "one", map[string]string{"172.17.0.1 inside": older, "172.17.0.1 outside": older, "127.0.0.1 inside": older})
	want("an external IP", "two", map[string]string{})
	h.service(func(*eventpb.ServiceSet) {})
	want("a node port", "one", map[string]string{})
	h.service(func(s *eventpb.ServiceSet) { s.Ports[0].NodePort = 30081 })
	want("the service has left", "two", map[string]string{"10.0.0.3 inside": older})

	join("two", []byte{10, 0, 0, 2}, []byte{10, 0, 0, 3})
	want("the node has that address too", "two", map[string]string{})

	tunnelAt := func(address []byte) {
		joined := &eventpb.NodeJoined{Name: "one", Addresses: [][]byte{{10, 0, 0, 4}, {10, 0, 0, 5}}, TunnelAddresses: [][]byte{address}}
		h.fact("one", &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
	}
	tunnelAt([]byte{10, 0, 0, 4})
	want("a floating address, by the old rule", "two", map[string]string{"10.0.0.4 inside": older, "10.0.0.5 inside": older})
	enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{FloatingHostPorts: true}}
	h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	want("a floating address", "two", map[string]string{"10.0.0.4 inside": older})
	tunnelAt([]byte{10, 0, 0, 5})
	want("the tunnel has moved", "two", map[string]string{"10.0.0.5 inside": older})
}
