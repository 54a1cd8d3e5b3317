package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// startBridgeNetwork gives node n of two what flannel's backend host-gw does: a bridge, routes and masquerading. It also
// drops invalid packets, as kube-proxy does.
func (e *edge) startBridgeNetwork(m *testcluster.Machine, n int) {
	e.Helper()
	f := fmt.Sprintf
	e.IP(m.NS, "link add cni0 up type bridge", f("address add 10.5.%d.1/24 dev cni0", n), f("address add fd05:%d::1/64 dev cni0 nodad", n),
		f("route add 10.5.%d.0/24 via 192.0.2.%[1]d", 3-n), f("route add fd05:%d::/64 via 2001:db8::%[1]d", 3-n))
	e.Exec(m.NS, "nft", f(`table inet other { chain forward { type filter hook forward priority 0; ct state invalid drop; };
		chain post { type nat hook postrouting priority srcnat;
			ip daddr 10.5.%d.0/24 return; ip saddr 10.5.0.0/16 ip daddr 10.5.0.0/16 return;
			ip6 daddr fd05:%[1]d::/64 return; ip6 saddr fd05::/16 ip6 daddr fd05::/16 return;
			ip saddr 10.5.0.0/16 masquerade; ip daddr 10.5.0.0/16 masquerade;
			ip6 saddr fd05::/16 masquerade; ip6 daddr fd05::/16 masquerade; }; }`, n))
}

// onBridge adopts a new container of that network, which answers like those of varve.
func (e *edge) onBridge(m *testcluster.Machine, n, last int, name string) way {
	e.Helper()
	f := fmt.Sprintf
	ns, addrs := e.NewNS("t-crossing-"+name), parseAddrs(f("10.5.%d.%d", n, last), f("fd05:%d::%d", n, last))
	e.IP(m.NS, f("link add port%d type veth peer name eth0 netns %s", last, ns.Path()), f("link set port%d master cni0 up", last))
	e.IP(ns, "link set eth0 up", f("address add %s/24 dev eth0", addrs[0]), f("address add %s/64 dev eth0 nodad", addrs[1]),
		f("route add default via 10.5.%d.1", n), f("route add default via fd05:%d::1", n))
	e.Varve(m, "endpoint", "adopt", name, "--netns", ns.Path(), "--routed", "--labels", "app="+name)
	e.Echo(ns, echoPort, addrs...)
	e.echoHTTP(ns)
	return way{name: name, from: ns, addrs: addrs}
}

func answersInFragments(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
	conn, err := from.DialUDP(ctx, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	return errors.Join(testns.RoundTrip(conn, "short", time.Second), testns.RoundTrip(conn, strings.Repeat("v", 1900), time.Second))
}

// While a cluster moves, policy tells old and new containers apart, on one node and between nodes.
func TestOldAndNewContainers(t *testing.T) {
	t.Parallel()
	e := newEdge(t, "--bpf-lb-sock=false")
	e.startBridgeNetwork(e.n1, 1)
	e.startBridgeNetwork(e.n2, 2)
	own := func(name string, c *container) way { return way{name: name, from: c.NS, addrs: c.addrs} }
	old, web := e.onBridge(e.n1, 1, 2, "old"), own("web", e.web)
	good := []way{e.onBridge(e.n1, 1, 3, "old-near"), e.onBridge(e.n2, 2, 2, "old-far"), own("near", e.near), own("other", e.other)}
	bad := []way{e.onBridge(e.n1, 1, 4, "old-bad1"), e.onBridge(e.n2, 2, 3, "old-bad2"), own("bad", e.run(e.n2, "bad"))}
	const (
		servers = `{"endpointSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["old", "web"]}]}, `
		clients = `"fromEndpoints": [{"matchExpressions": [{"key": "app", "operator": "In",
			"values": ["old-near", "old-far", "near", "other"]}]}]`
	)
	var ways []way
	for _, server := range []way{old, web} {
		for _, client := range good {
			ways = append(ways, way{client.name + " to " + server.name, client.from, server.addrs, 0})
		}
	}

	e.policy(e.n1, "servers", servers+`"ingress": [{`+clients+`}]}`)
	e.equal()
	e.each("an allowed client", ways, echoPort, answers)
	e.each("fragments", ways, echoPort, answersInFragments)
	e.each("a long answer", ways, httpPort, func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		return post(ctx, from, to, "/long", 200_000, http.StatusOK)
	})
	e.each("a Service", []way{{"old-far", good[1].from, e.clusterIPs, 0}}, echoPort, answers)
	for _, client := range bad {
		e.never(client.name+" to old", client.from, old.addrs, 0)
		e.never(client.name+" to web", client.from, web.addrs, 0)
	}

	e.policy(e.n1, "servers", servers+`"ingress": [`+requestRule(clients+",", "/container")+`]}`)
	e.each("a rule for requests", ways, httpPort, getsOnly("/container"))

	e.policy(e.n1, "servers", servers+`"ingress": [{`+clients+`}], "egress": [{"toEntities": ["world"]}]}`)
	e.policy(e.n1, "clients", `{"endpointSelector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["old", "web"]}]},
		"egress": [`+requestRule(`"toEndpoints": [{}],`, "/node")+`]}`)
	e.each("an egress rule for requests", ways, httpPort, getsOnly("/node"))
}

// portmap masquerades the clients on its own node. Their identity and their egress rules still count at the backend.
func TestMasqueradedClientOnTheSameNode(t *testing.T) {
	t.Parallel()
	e := newEdge(t, "--bpf-lb-sock=false")
	e.startBridgeNetwork(e.n1, 1)
	const offset = 1000
	e.translate(e.n1.NS, n1Addrs, offset, true)
	ways := []way{{"old", e.onBridge(e.n1, 1, 2, "old").from, n1Addrs, offset}, {"near", e.near.NS, n1Addrs, offset}}
	const clients = `{"matchExpressions": [{"key": "app", "operator": "In", "values": ["old", "near"]}]}`
	egress := func(rules string) {
		e.policy(e.n1, "clients", `{"endpointSelector": `+clients+`, "egress": [{"toEntities": ["all"]}]`+rules+`}`)
		e.equal()
	}
	egress("")
	e.ingress(`{"fromEndpoints": [` + clients + `]}`)
	e.each("an allowed client", ways, echoPort, answers)
	open, err := e.near.NS.DialTCP(t.Context(), netip.AddrPortFrom(n1Addrs[0], echoPort+offset))
	e.Must(err)
	defer open.Close()
	e.Must(testns.RoundTrip(open, "before", 10*time.Second))

	egress(`, "egressDeny": [{"toEndpoints": [{"matchLabels": {"app": "web"}}]}]`)
	for _, w := range ways {
		e.never("denied by egress: "+w.name, w.from, w.addrs, w.offset)
	}
	if testns.RoundTrip(open, "after", time.Second) == nil {
		t.Error("an open connection outlives its rule")
	}
}

// Beside kube-proxy, egress policy applies to the backend at each kind of address, and other clients stay with kube-proxy.
// It runs alone, because the socket programs of other tests would translate these addresses, too.
func TestEgressBesideKubeProxy(t *testing.T) {
	e := newEdge(t, "--kube-proxy-replacement=false")
	for _, m := range e.nodes {
		e.translate(m.NS, e.clusterIPs, 0, false)
	}
	ways := []way{
		{"cluster IP", e.other.NS, e.clusterIPs, 0},
		{"cluster IP of a local backend", e.near.NS, e.clusterIPs, 0},
		{"own node port", e.other.NS, n2Addrs, toNodePort},
		{"node port of another node", e.other.NS, n1Addrs, toNodePort},
		{"external IP", e.other.NS, balancerAddrs, 0},
	}
	egress := func(rule string) {
		e.policy(e.n1, "clients", `{"endpointSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["near", "other"]}]},
			"egress": [{`+rule+`}]}`)
		e.equal()
	}
	egress(`"toEndpoints": [{"matchLabels": {"app": "web"}}]`)
	e.each("a rule for the backend", ways, echoPort, answers)
	e.never("a client outside without a rule of kube-proxy", e.far, n1Addrs, toNodePort)
	e.translate(e.n2.NS, n2Addrs, toNodePort, true)
	e.each("with it", []way{{"outside", e.far, n2Addrs, toNodePort}}, echoPort, answers)

	conn, err := e.other.NS.DialTCP(t.Context(), netip.AddrPortFrom(e.clusterIPs[0], echoPort))
	e.Must(err)
	defer conn.Close()
	for _, flag := range []string{"false", "true", "false"} {
		e.n2.Agent.Kill()
		e.Start(e.n2, "--bpf-lb-sock=false", "--kube-proxy-replacement="+flag)
		e.Must(testns.RoundTrip(conn, "after a start with "+flag, 10*time.Second))
	}

	egress(`"toEntities": ["world", "host", "remote-node"]`)
	for _, w := range ways {
		e.never("a rule for the address, "+w.name, w.from, w.addrs, w.offset)
	}
}
