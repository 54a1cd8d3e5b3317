package projections

import (
	"fmt"
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// drawServiceEvent draws an event about some services that claim the same addresses, and
// about lists with the same backends.
func (h *history) drawServiceEvent(t *rapid.T, namespace string) {
	yes := func(what string) bool { return rapid.Bool().Draw(t, what) }
	name := rapid.SampledFrom([]string{"web", "db"}).Draw(t, "service")
	list := &eventpb.BackendsRef{Namespace: namespace, Name: name + rapid.SampledFrom([]string{"-1", "-2"}).Draw(t, "list")}
	switch rapid.IntRange(0, 6).Draw(t, "about services") {
	case 0:
		h.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: namespace, Name: name}}}})
	case 1:
		h.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{Ref: list}}})
	case 2, 3:
		set := &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: namespace, Name: name}, Type: eventpb.ServiceType_LOAD_BALANCER,
			Ports: []*eventpb.ServicePort{
				{Name: "http", Protocol: 6, Port: 80, NodePort: 30080, TargetPort: 8080},
				{Name: "more", Protocol: 17, Port: 80, TargetPort: 8080},
			},
			ClusterIps:      [][]byte{{10, 96, 0, byte(rapid.IntRange(1, 2).Draw(t, "cluster IP"))}},
			LoadBalancerIps: [][]byte{{198, 51, 100, byte(rapid.IntRange(1, 2).Draw(t, "load balancer"))}},
			InternalLocal:   yes("inside local"), ExternalLocal: yes("outside local"), SelectEndpoints: yes("selects"), Selector: map[string]string{"app": "a"},
			TrafficDistribution: eventpb.TrafficDistribution(rapid.IntRange(0, 2).Draw(t, "distribution")),
		}
		if yes("ranges") {
			set.SourceRanges = []string{"203.0.113.0/24", "::/0"}
		}
		if yes("another proxy") && yes("really") {
			set.ProxyName = "other"
		}
		h.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	default:
		change := &eventpb.BackendsChanged{
			Ref: list, Service: name, Replace: yes("replace"),
			Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Name: "http", Protocol: 6, Port: uint32(rapid.IntRange(8080, 8081).Draw(t, "port"))}}},
		}
		for a := byte(1); a < 10; a++ {
			if rapid.IntRange(0, 2).Draw(t, "is in it") > 0 {
				continue
			}
			b := &eventpb.Backend{Address: []byte{10, 0, 0, a}, Ready: yes("ready"), Serving: true, Terminating: yes("ends"), Node: rapid.SampledFrom([]string{"", "one", "two"}).Draw(t, "node")}
			if yes("hint") {
				b.ForNodes = []string{"one"}
			}
			change.Changed = append(change.Changed, b)
		}
		h.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: change}})
	}
}

func (h *history) service(change func(*eventpb.ServiceSet)) {
	h.t.Helper()
	set := &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_NODE_PORT, ClusterIps: [][]byte{{10, 96, 0, 1}},
		Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80, NodePort: 30080}},
	}
	change(set)
	if got := h.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}}); got != log.OutcomeApplied {
		h.t.Fatalf("service: outcome %d", got)
	}
}

func (h *history) backends(list string, bs ...*eventpb.Backend) {
	h.t.Helper()
	e := &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: list}, Service: "web", Replace: true, Changed: bs,
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 8080}}},
	}
	if got := h.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: e}}); got != log.OutcomeApplied {
		h.t.Fatalf("backends: outcome %d", got)
	}
}

// The state and the topology hints of backends decide which of them get new connections.
func TestTiers(t *testing.T) {
	ready := func(last byte, node string, hints ...string) *eventpb.Backend {
		return &eventpb.Backend{Address: []byte{10, 0, 0, last}, Ready: true, Serving: true, Node: node, ForNodes: hints}
	}
	ends := func(last byte, serving bool) *eventpb.Backend {
		return &eventpb.Backend{Address: []byte{10, 0, 0, last}, Serving: serving, Terminating: true, Node: "one"}
	}
	for _, tt := range []struct {
		name     string
		backends []*eventpb.Backend
		want     map[byte]uint8 // tier by last byte
	}{
		{"ready", []*eventpb.Backend{ready(2, "one"), ready(3, "two")}, map[byte]uint8{2: tierUsable, 3: tierUsable}},
		{"one is terminating", []*eventpb.Backend{ready(2, "one"), ends(3, true), ends(4, false)}, map[byte]uint8{2: tierUsable, 3: tierDraining, 4: abi.TierKept}},
		{"hints of all", []*eventpb.Backend{ready(2, "one", "one"), ready(3, "two", "two")}, map[byte]uint8{2: tierNode, 3: tierUsable}},
		{"hints of some", []*eventpb.Backend{ready(2, "one", "one"), ready(3, "two")}, map[byte]uint8{2: tierUsable, 3: tierUsable}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := newHistory(t)
			h.service(func(*eventpb.ServiceSet) {})
			h.backends("web-1", tt.backends...)
			tables, err := Build(h.state.View(), "one")
			if err != nil {
				t.Fatal(err)
			}
			set := setID(fsm.ServiceRef{Namespace: "default", Name: "web"}, "", 6, netip.IPv4Unspecified(), setAll)
			if got := BackendMap.In(tables).Len(); got != len(tt.want) {
				t.Errorf("%d rows, want %d", got, len(tt.want))
			}
			for last, tier := range tt.want {
				key := abi.BackendKey{Set: set, Addr: abi.AddrFrom(netip.AddrFrom4([4]byte{10, 0, 0, last})), PortBE: portBE(8080), Protocol: 6}
				row, ok := BackendMap.In(tables).Get(bytesOf(key))
				if !ok || row.Value[0] != tier {
					t.Errorf("10.0.0.%d: %v, want tier %d", last, row, tier)
				}
			}
		})
	}
}

// Clients get backends on their own node or in their own zone if the service asks for it.
// That also works without Kubernetes.
func TestTrafficDistribution(t *testing.T) {
	for distribution, want := range map[eventpb.TrafficDistribution][3]uint8{
		eventpb.TrafficDistribution_TRAFFIC_DISTRIBUTION_UNSPECIFIED: {tierUsable, tierUsable, tierUsable},
		eventpb.TrafficDistribution_PREFER_SAME_ZONE:                 {tierZone, tierZone, tierUsable},
		eventpb.TrafficDistribution_PREFER_SAME_NODE:                 {tierNode, tierZone, tierUsable},
	} {
		t.Run(distribution.String(), func(t *testing.T) {
			h := newHistory(t)
			h.service(func(s *eventpb.ServiceSet) {
				s.SelectEndpoints, s.Selector, s.TrafficDistribution = true, map[string]string{"app": "web"}, distribution
			})
			for i, zone := range []string{"a", "a", "b"} {
				node := []string{"one", "two", "three"}[i]
				h.fact(node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: node, Zone: zone}}})
				h.fact(node, testevent.Endpoint(node, node, byte(10+i), func(e *eventpb.EndpointCreated) { e.Labels["app"] = "web" }))
			}
			tables, err := Build(h.state.View(), "one")
			if err != nil {
				t.Fatal(err)
			}
			set := setID(fsm.ServiceRef{Namespace: "default", Name: "web"}, "", 6, netip.IPv4Unspecified(), setAll)
			for i, tier := range want {
				key := abi.BackendKey{Set: set, Addr: abi.AddrFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(10 + i)})), PortBE: portBE(80), Protocol: 6}
				if row, ok := BackendMap.In(tables).Get(bytesOf(key)); !ok || row.Value[0] != tier {
					t.Errorf("backend %d: %v, want tier %d", i, row, tier)
				}
			}
		})
	}
}

// Clients that may only get backends on their own node have a separate set of backends.
func TestLocalPolicies(t *testing.T) {
	h := newHistory(t)
	h.service(func(s *eventpb.ServiceSet) { s.ExternalLocal = true })
	h.backends("web-1", &eventpb.Backend{Address: []byte{10, 0, 0, 2}, Ready: true, Node: "two"})
	tables, err := Build(h.state.View(), "one")
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for row := range FrontendMap.In(tables).All() {
		got[FrontendMap.KeyText(h.state.View(), row.Key)] = FrontendMap.ValueText(h.state.View(), row.Value)
	}
	ref := fsm.ServiceRef{Namespace: "default", Name: "web"}
	all, here := setText(setID(ref, "", 6, netip.IPv4Unspecified(), setAll)), setText(setID(ref, "", 6, netip.IPv4Unspecified(), setHere))
	want := map[string]string{
		"10.96.0.1 80 tcp inside": "backends " + all,
		"node 30080 tcp inside":   "backends " + all,
		"node 30080 tcp outside":  "backends " + here + ", flags this-node-only,backends-elsewhere",
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("frontends %v\nwant %v", got, want)
	}
	if n := BackendMap.In(tables).Len(); n != 1 {
		t.Errorf("%d backends, want the one for clients of the cluster", n)
	}
}
