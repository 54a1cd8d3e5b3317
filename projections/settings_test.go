package projections

import (
	"fmt"
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// configurePolicies sets the settings. The endpoints with the label app=ingressApp count as the entity ingress.
func (h *history) configurePolicies(cidrsMatchNodes bool, ingressApp string) {
	settings := &eventpb.PolicyConfigured{CidrsMatchNodes: cidrsMatchNodes}
	if ingressApp != "" {
		settings.Ingress = &eventpb.Selector{Requirements: []*eventpb.Requirement{
			{Key: "k8s:app", Operator: eventpb.Requirement_IN, Values: []string{ingressApp}},
			{Key: "k8s:io.kubernetes.pod.namespace", Operator: eventpb.Requirement_IN, Values: []string{"default"}},
		}}
	}
	h.admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: settings}})
}

// Addresses of withProxy.
const (
	proxyAddr    = "10.244.0.20"
	impostorAddr = "10.244.0.21"
)

// withProxy returns a history with two more nodes, a client, a proxy, and a pod with the proxy's labels in another namespace.
func withProxy(t testing.TB) *history {
	h := newHistory(t)
	h.fact("two", testevent.Node("two", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{10, 0, 0, 2}, {172, 16, 0, 2}} }))
	h.fact("three", testevent.Node("three", func(n *eventpb.NodeJoined) {
		n.Addresses, n.EndpointCidrs = [][]byte{{10, 245, 3, 1}, {10, 0, 0, 3}}, []string{"10.245.3.0/24"}
	}))
	h.fact("one", testevent.Endpoint("one", "client", 9))
	for _, pod := range [][2]string{{"default", proxyAddr}, {"other", impostorAddr}} {
		h.fact("one", testevent.Endpoint("one", "proxy", 0, func(e *eventpb.EndpointCreated) {
			e.Ref.Namespace, e.Labels = pod[0], map[string]string{"app": "proxy"}
			e.Addresses = [][]byte{netip.MustParseAddr(pod[1]).AsSlice()}
		}))
	}
	return h
}

func (h *history) allows(endpoint uint32, d abi.Direction, peer string) bool {
	h.t.Helper()
	tables, err := Build(h.state.View(), "one")
	if err != nil {
		h.t.Fatal(err)
	}
	at := netip.MustParseAddrPort(peer)
	a, err := tables.Verdict(Question{Endpoint: endpoint, Direction: d, Peer: tables.PeerOf(at.Addr()), Protocol: 6, Port: at.Port()})
	if err != nil {
		h.t.Fatal(err)
	}
	return a.Verdict == abi.VerdictAllow
}

func TestSettingsChangeWhatPeersMatch(t *testing.T) {
	t.Parallel()
	const block = "egress: [{toCIDR: [10.0.0.0/24]}]"
	const excepted = "egress: [{toCIDRSet: [{cidr: 10.0.0.0/8, except: [10.0.0.2/32]}]}]"
	const toIngress = "egress: [{toEntities: [ingress]}]"
	for _, c := range []struct {
		rules   string
		d       abi.Direction
		peer    string
		off, on bool
	}{
		{block, abi.Egress, "10.0.0.2:80", false, true},
		{block, abi.Egress, "10.0.0.200:80", true, true},
		{block, abi.Egress, "172.16.0.2:80", false, false}, // another address of the same node
		{block, abi.Egress, "10.96.0.9:443", false, true},  // the service of the API server, which is at 10.0.0.2
		{"egress: [{toCIDR: [10.0.0.3/32]}]", abi.Egress, "10.96.0.9:443", false, false},
		{excepted, abi.Egress, "10.0.0.2:80", false, false},
		{excepted, abi.Egress, "10.0.0.3:80", false, true},
		{excepted, abi.Egress, proxyAddr + ":80", false, false},
		{"egress: [{toCIDR: [0.0.0.0/0]}]", abi.Egress, "172.16.0.2:80", false, true},
		{"egress: [{toCIDR: ['::/0']}]", abi.Egress, "10.0.0.2:80", false, false},
		{"egress: [{toEntities: [world]}]", abi.Egress, "10.0.0.2:80", false, false},
		{"egress: [{toEntities: [all]}], egressDeny: [{toCIDR: [10.0.0.0/24]}]", abi.Egress, "10.0.0.3:80", true, false},
		{"ingress: [{fromCIDR: [10.0.0.3/32]}]", abi.Ingress, "10.0.0.3:80", false, true},
		{"ingress: [{fromCIDR: [10.0.0.3/32]}]", abi.Ingress, "10.0.0.2:80", false, false},

		// The gateway of the node 10.0.0.3.
		{"ingress: [{fromCIDR: [10.0.0.3/32]}]", abi.Ingress, "10.245.3.1:80", false, true},
		{"ingress: [{fromCIDR: [10.0.0.2/32]}]", abi.Ingress, "10.245.3.1:80", false, false},
		{"ingress: [{fromCIDR: [10.245.0.0/16]}]", abi.Ingress, "10.245.3.1:80", false, false},
		{"egress: [{toCIDR: [10.245.0.0/16]}]", abi.Egress, "10.245.3.1:80", false, true},
		{"egress: [{toCIDRSet: [{cidr: 0.0.0.0/0, except: [10.245.0.0/16]}]}]", abi.Egress, "10.245.3.1:80", false, false},
		{"ingress: [{fromCIDRSet: [{cidr: 10.0.0.0/8, except: [10.0.0.3/32]}]}]", abi.Ingress, "10.245.3.1:80", false, false},
		{"ingress: [{fromCIDRSet: [{cidr: 10.0.0.0/8, except: [10.245.0.0/16]}]}]", abi.Ingress, "10.245.3.1:80", false, true},

		{toIngress, abi.Egress, proxyAddr + ":80", false, true},
		{toIngress, abi.Egress, impostorAddr + ":80", false, false},
		{"ingress: [{fromEntities: [ingress]}]", abi.Ingress, proxyAddr + ":80", false, true},
		{"ingress: [{fromEndpoints: [{matchLabels: {'reserved:ingress': ''}}]}]", abi.Ingress, proxyAddr + ":80", false, true},
		{"ingress: [{fromEndpoints: [{matchLabels: {'reserved:ingress': '', a: b}}]}]", abi.Ingress, proxyAddr + ":80", false, false},
		{"ingress: [{fromEntities: [all]}], ingressDeny: [{fromEntities: [ingress]}]", abi.Ingress, proxyAddr + ":80", true, false},
	} {
		h := withProxy(t)
		h.correctAPIServers()
		h.rulesForAll(c.rules)
		for _, on := range []bool{false, true, false} {
			h.configurePolicies(on, map[bool]string{true: "proxy"}[on])
			h.apiServers(6443, []byte{10, 0, 0, 2})
			if got, want := h.allows(1, c.d, c.peer), map[bool]bool{false: c.off, true: c.on}[on]; got != want {
				t.Errorf("%s, %s, settings %t: allowed is %t", c.rules, c.peer, on, got)
			}
		}
	}
}

func TestAPolicyForIngressAppliesToItsPods(t *testing.T) {
	t.Parallel()
	const client, proxy, impostor = 1, 2, 3
	h := withProxy(t)
	h.admin(testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: office}, spec: {
		endpointSelector: {matchExpressions: [{key: "reserved:ingress", operator: Exists}]}, ingress: [{fromCIDR: [192.0.2.0/24]}]}}`)[0])
	const office, stranger = "192.0.2.1:80", "198.51.100.1:80"
	for _, app := range []string{"", "proxy", ""} {
		h.configurePolicies(false, app)
		if h.allows(proxy, abi.Ingress, stranger) != (app == "") || !h.allows(proxy, abi.Ingress, office) {
			t.Errorf("with the app %q, the proxy is not isolated exactly if it counts as ingress", app)
		}
		if !h.allows(client, abi.Ingress, stranger) || !h.allows(impostor, abi.Ingress, stranger) {
			t.Errorf("with the app %q, other pods are isolated", app)
		}
	}
}

// Tables that follow settings, rules and nodes equal those of a state that is read from a snapshot.
func TestSettingsAreFollowed(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h, p := withProxy(tbOf(t)), New("one")
		h.correctAPIServers()
		cidr := rapid.SampledFrom([]string{"10.0.0.0/24", "10.0.0.2/32", "10.0.0.1/32", "172.16.0.0/12", "192.0.2.0/24", "0.0.0.0/0"})
		for range 12 {
			switch rapid.IntRange(0, 5).Draw(t, "event") {
			case 0:
				h.configurePolicies(rapid.IntRange(0, 3).Draw(t, "nodes") > 0, rapid.SampledFrom([]string{"", "proxy"}).Draw(t, "ingress"))
			case 1:
				address := []byte{rapid.SampledFrom([]byte{10, 172}).Draw(t, "network"), rapid.SampledFrom([]byte{0, 16}).Draw(t, "subnet"), 0, 3}
				h.fact("three", testevent.Node("three", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{address} }))
			case 2:
				h.apiServers(6443, []byte{10, 0, 0, rapid.ByteRange(1, 4).Draw(t, "backend")})
			default:
				h.rulesForAll(fmt.Sprintf("egress: [{toCIDR: [%s]}, {toEntities: [ingress]}], ingress: [{fromCIDR: [%s]}]",
					cidr.Draw(t, "to"), cidr.Draw(t, "from")))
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
