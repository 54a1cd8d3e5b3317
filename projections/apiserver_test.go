package projections

import (
	"fmt"
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// apiServers sets the service default/kubernetes, with backends at a port.
func (h *history) apiServers(port uint32, addrs ...[]byte) {
	h.service(func(set *eventpb.ServiceSet) {
		set.Ref.Name, set.Type, set.ClusterIps = "kubernetes", eventpb.ServiceType_CLUSTER_IP, [][]byte{{10, 96, 0, 9}}
		set.Ports = []*eventpb.ServicePort{{Protocol: 6, Port: 443}}
	})
	list := &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: "kubernetes"}, Service: "kubernetes", Replace: true,
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: port}}},
	}
	for _, a := range addrs {
		list.Changed = append(list.Changed, &eventpb.Backend{Address: a, Ready: true})
	}
	testevent.Writer{T: h.t, Cluster: "default", State: h.state}.Admin(&eventpb.Event{
		Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list},
	})
}

func (h *history) correctAPIServers() {
	h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{
		Corrections: &eventpb.Corrections{ApiServerBackends: true},
	}}})
}

func (h *history) rulesForAll(rules string) {
	manifest := "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: api}, spec: {endpointSelector: {}, " +
		rules + "}}"
	h.admin(testevent.Policies(h.t, manifest)[0])
}

const toAPIServer = `egress: [{toEntities: [kube-apiserver], toPorts: [{ports: [{port: "6443"}]}]}]`

func TestWhoIsTheAPIServer(t *testing.T) {
	t.Parallel()
	const outside, node, worker, service = "198.51.100.1:6443", "10.0.0.2:6443", "10.0.0.3:6443", "10.96.0.9:443"
	for _, c := range []struct {
		rules, to     string
		before, after bool // the correction
	}{
		{toAPIServer, outside, false, true},
		{toAPIServer, node, false, true},
		{toAPIServer, service, false, true},
		{toAPIServer, worker, false, false},
		{toAPIServer, "198.51.100.2:6443", false, false},
		{toAPIServer, "198.51.100.1:443", false, false},
		{toAPIServer, "10.96.0.9:6443", false, false},
		{"egress: [{toEntities: [world]}]", outside, true, true},
		{"egress: [{toEntities: [remote-node]}]", node, true, true},
		{"egress: [{toEntities: [cluster]}]", outside, false, false},
		{`egress: [{toCIDR: [198.51.100.0/24]}, {toEntities: [kube-apiserver], toPorts: [{ports: [{port: "1"}]}]}]`, outside, true, true},
		{toAPIServer + ", egressDeny: [{toEntities: [world]}]", outside, false, false},
		{toAPIServer + ", egressDeny: [{toCIDR: [198.51.100.0/24]}]", outside, false, false},
		{"egress: [{toEntities: [all]}], egressDeny: [{toEntities: [kube-apiserver]}]", outside, true, false},
		{"egress: [{toEntities: [all]}], egressDeny: [{toEntities: [kube-apiserver]}]", service, true, false},
	} {
		h := newHistory(t)
		h.fact("two", testevent.Node("two", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{10, 0, 0, 2}} }))
		h.fact("three", testevent.Node("three", func(n *eventpb.NodeJoined) { n.Addresses, n.Worker = [][]byte{{10, 0, 0, 3}}, true }))
		h.fact("one", testevent.Endpoint("one", "client", 9))
		h.rulesForAll(c.rules)
		h.apiServers(6443, []byte{10, 0, 0, 2}, []byte{10, 0, 0, 3}, []byte{198, 51, 100, 1})
		before := h.state.View()
		h.correctAPIServers()
		allowed := func(v fsm.View) bool {
			tables, err := Build(v, "one")
			if err != nil {
				t.Fatal(err)
			}
			to := netip.MustParseAddrPort(c.to)
			a, err := tables.Verdict(Question{Endpoint: 1, Direction: abi.Egress, Peer: tables.PeerOf(to.Addr()), Protocol: 6, Port: to.Port()})
			if err != nil {
				t.Fatal(err)
			}
			return a.Verdict == abi.VerdictAllow
		}
		if was, is := allowed(before), allowed(h.state.View()); was != c.before || is != c.after {
			t.Errorf("%s, to %s: allowed %t, then %t; want %t, then %t", c.rules, c.to, was, is, c.before, c.after)
		}
	}
}

func TestTheClusterHasItsAPIServer(t *testing.T) {
	t.Parallel()
	const (
		outside, service = "198.51.100.1:6443", "10.96.0.9:443"
		label            = `[{matchLabels: {"reserved:kube-apiserver": ""}}]`
		labelledNode     = `[{matchLabels: {"reserved:kube-apiserver": "", "reserved:remote-node": ""}}]`
	)
	for _, c := range []struct {
		rules, peer   string
		d             abi.Direction
		before, after bool // the correction
	}{
		{"egress: [{toEntities: [cluster]}]", outside, abi.Egress, false, true},
		{"egress: [{toEntities: [cluster]}]", service, abi.Egress, false, true},
		{"egress: [{toEntities: [cluster]}]", "198.51.100.2:6443", abi.Egress, false, false},
		{"ingress: [{fromEntities: [cluster]}]", outside, abi.Ingress, false, true},
		{"egress: [{toEndpoints: " + label + "}]", outside, abi.Egress, false, true},
		{"egress: [{toEndpoints: " + labelledNode + "}]", outside, abi.Egress, false, false},
		{"egress: [{toEntities: [all]}], egressDeny: [{toEntities: [cluster]}]", outside, abi.Egress, true, false},
	} {
		h := newHistory(t)
		h.fact("one", testevent.Endpoint("one", "client", 9))
		h.correctAPIServers()
		h.rulesForAll(c.rules)
		h.apiServers(6443, []byte{198, 51, 100, 1})
		wantAllowed := func(when string, want bool) {
			if h.allows(1, c.d, c.peer) != want {
				t.Errorf("%s, %s, %s: want allowed=%t", c.rules, c.peer, when, want)
			}
		}
		wantAllowed("before the correction", c.before)
		enabled := &eventpb.CorrectionsEnabled{Corrections: fsm.NameCorrections(fsm.CorrectionClusterAPIServer)}
		h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
		wantAllowed("with the correction", c.after)
		h.restart()
		wantAllowed("after a restart", c.after)
	}
}

// Tables that follow the API servers equal those of a state that is read from a snapshot.
func TestAPIServersAreFollowed(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h, p := newHistory(tbOf(t)), New("one")
		h.fact("two", testevent.Node("two", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{10, 0, 0, 2}} }))
		h.fact("one", testevent.Endpoint("one", "client", 9))
		for range 12 {
			switch rapid.IntRange(0, 6).Draw(t, "event") {
			case 0:
				h.correctAPIServers()
			case 1:
				h.rulesForAll(fmt.Sprintf("%s, ingressDeny: [{fromEntities: [%s]}]",
					toAPIServer, rapid.SampledFrom([]string{"world", "kube-apiserver"}).Draw(t, "denied")))
			case 2:
				h.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{
					Ref: &eventpb.ServiceRef{Namespace: "default", Name: "kubernetes"},
				}}})
			case 3:
				h.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{
					Ref: &eventpb.BackendsRef{Namespace: "default", Name: "kubernetes"},
				}}})
			default:
				h.apiServers(rapid.Uint32Range(6443, 6444).Draw(t, "port"), []byte{10, 0, 0, rapid.ByteRange(1, 4).Draw(t, "backend")})
			}
			got, _, err := p.Update(h.state.View())
			if err != nil {
				t.Fatal(err)
			}
			fresh := *h
			fresh.restart()
			want, err := Build(fresh.state.View(), "one")
			if err != nil {
				t.Fatal(err)
			}
			sameTables(tbOf(t), want, got)
		}
	})
}
