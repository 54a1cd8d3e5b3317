package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	onlyNodes      = `"ingress": [{"fromEntities": ["remote-node"]}]`
	nodesAndWorld  = `"ingress": [{"fromEntities": ["remote-node", "world"]}]`
	wholeCluster   = `"ingress": [{"fromEntities": ["cluster"]}]`
	deniesFarRange = `"ingress": [{"fromEntities": ["all"]}], "ingressDeny": [{` + farRanges + `}]`
)

// tellsApart checks that clients whose packets get the address of n2 do not pass for that node. set applies the
// receiver's rules. node, pod and outside lead to the receiver.
func (e *edge) tellsApart(set func(rules string), node, pod, outside way) {
	e.Helper()
	for _, c := range []struct {
		rules        string
		pass, denied []way
	}{
		{`"ingress": [{"fromEntities": ["all"]}]`, []way{node, pod, outside}, nil},
		{onlyNodes, []way{node}, []way{pod, outside}},
		{nodesAndWorld, []way{node, outside}, []way{pod}},
		{wholeCluster, []way{node, pod}, []way{outside}},
		{denyBad, []way{node, outside}, []way{pod}},
		{deniesFarRange, []way{node, pod}, []way{outside}},
	} {
		set(c.rules)
		e.each(c.rules, c.pass, echoPort, answers)
		for _, w := range c.denied {
			e.never(w.name+" with "+c.rules, w.from, w.addrs, w.offset)
		}
	}
}

// forward makes n2 lead a port of its addresses to other addresses, with its own as the source, as kube-proxy does.
func (e *edge) forward(offset uint16, to []netip.Addr) {
	e.Helper()
	rules := "add table inet kube; add chain inet kube pre { type nat hook prerouting priority dstnat; }" +
		"; add chain inet kube post { type nat hook postrouting priority srcnat; }; add rule inet kube post ct status dnat masquerade"
	for i, addr := range to {
		rules += fmt.Sprintf("; add rule inet kube pre %s daddr %s meta l4proto { tcp, udp } th dport %d dnat to %s",
			[]string{"ip", "ip6"}[i], n2Addrs[i], echoPort+offset, netip.AddrPortFrom(addr, echoPort))
	}
	e.Exec(e.n2.NS, "nft", rules)
}

func (e *edge) nodeRules(rules string) {
	e.Helper()
	e.policyForNodes("nodes", `{"nodeSelector": {}, `+rules+`}`)
}

// No frame can name a container on a link that the tunnel does not use.
func TestNodePolicyOnSecondLink(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	bad, second := e.run(e.n2, "bad"), parseAddrs("198.19.0.1", "2001:db8:19::1")
	e.Wire(e.n1.NS, "eth1", e.n2.NS, "eth1")
	e.IP(e.n1.NS, "link set eth1 up", "address add 198.19.0.1/24 dev eth1", "address add 2001:db8:19::1/64 dev eth1 nodad")
	e.IP(e.n2.NS, "link set eth1 up", "address add 198.19.0.2/24 dev eth1", "address add 2001:db8:19::2/64 dev eth1 nodad")
	e.knows(second[1])
	e.knows(second[1].Next())
	e.Echo(e.n1.NS, 80, second...)
	e.forward(7000, second)
	e.tellsApart(e.nodeRules, way{"node", e.n2.NS, second, 0}, way{"container", bad.NS, second, 0}, way{"outside", e.far, n2Addrs, 7000})

	e.nodeRules(nodesAndWorld)
	for _, ttl := range []int{2, 15, 255} {
		e.Exec(bad.NS, "sysctl", fmt.Sprint("net.ipv4.ip_default_ttl=", ttl), fmt.Sprint("net.ipv6.conf.eth0.hop_limit=", ttl))
		e.never(fmt.Sprint("a container with the TTL ", ttl), bad.NS, second, 0)
	}
}

func TestSendersWhileTheTunnelIsBlocked(t *testing.T) {
	t.Parallel()
	e := newEdge(t, native)
	e.routes(e.n1, e.n2, true)
	e.routes(e.n2, e.n1, true)
	bad := e.run(e.n2, "bad")
	for _, m := range e.nodes {
		e.Exec(e.Switch(), "nft",
			fmt.Sprintf("table netdev fault { chain %s { type filter hook egress device %s priority 0; udp dport 8472 drop; }; }", m.Name, m.Port()))
	}
	e.checkSays(e.n1, "nodes", false, "the tunnel to node n2 is blocked")
	e.checkSays(e.n2, "nodes", false, "the tunnel to node n1 is blocked")
	e.Echo(e.n1.NS, 80, n1Addrs...)
	e.forward(7000, e.web.addrs)
	e.forward(7100, n1Addrs)
	e.tellsApart(e.rules, way{"node", e.n2.NS, e.web.addrs, 0}, way{"container", bad.NS, n2Addrs, 7000}, way{"outside", e.far, n2Addrs, 7000})
	e.tellsApart(e.nodeRules, way{"node", e.n2.NS, n1Addrs, 0}, way{"container", bad.NS, n1Addrs, 0}, way{"outside", e.far, n2Addrs, 7100})
}

// Another network has a bridge and a tunnel of its own on each node, and kube-proxy serves the services.
func TestSendersThroughAnotherNetwork(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	adopt := func(m *testcluster.Machine, own, other int, name string) (*testns.NS, []netip.Addr) {
		ns := e.NewNS("t-adopted-" + name)
		f := fmt.Sprintf
		e.IP(m.NS, "link add cni0 up type bridge", f("address add 10.5.%d.1/24 dev cni0", own),
			f("link add other.1 up type vxlan id 1 dstport 4789 local 192.0.2.%d remote 192.0.2.%d", own, other),
			f("address add 10.5.%d.0/32 dev other.1", own), f("route add 10.5.%d.0/24 via 10.5.%[1]d.0 dev other.1 onlink", other),
			"link add port type veth peer name eth0 netns "+ns.Path(), "link set port master cni0 up")
		e.IP(ns, "link set eth0 up", f("address add 10.5.%d.2/24 dev eth0", own), f("route add default via 10.5.%d.1", own))
		request := &varvev1.AddEndpointRequest{
			Name: "adopted-" + name, Labels: map[string]string{"app": name}, Netns: ns.Path(), Adopt: true, Routed: true,
		}
		if _, err := m.Client.Endpoints.Add(t.Context(), connect.NewRequest(request)); err != nil {
			t.Fatal(err)
		}
		e.knows(netip.MustParseAddr(f("10.5.%d.0", own)))
		return ns, parseAddrs(f("10.5.%d.2", own))
	}
	e.Varve(e.n1, "service", "delete", "web")
	for _, m := range e.nodes {
		m.Agent.Kill()
		e.Start(m, "--kube-proxy-replacement=false")
	}
	web, addrs := adopt(e.n1, 1, 2, "web")
	bad, _ := adopt(e.n2, 2, 1, "bad")
	e.Echo(web, 80, addrs...)
	e.forward(7000, addrs)
	node := way{"node", e.n2.NS, addrs, 0}
	e.tellsApart(e.rules, node, way{"container", bad, n2Addrs[:1], 7000}, way{"outside", e.far, n2Addrs[:1], 7000})

	e.Exec(e.n1.NS, "nft",
		"table ip port { chain pre { type nat hook prerouting priority dstnat; meta l4proto { tcp, udp } th dport 7280 dnat to 10.5.1.2:80; }; }")
	e.Exec(e.n2.NS, "nft", "table ip other { chain post { type nat hook postrouting priority srcnat; ip daddr 10.5.1.1 masquerade; }; }")
	hostPort := way{"a host port at the bridge's address", bad, parseAddrs("10.5.1.1"), 7200}
	e.rules(wholeCluster)
	e.each("all containers", []way{hostPort}, echoPort, answers)
	e.rules(denyBad)
	e.never(hostPort.name, bad, hostPort.addrs, hostPort.offset)
}

// An interface must give hints while other nodes know its address. A new address starts no check for drift.
func TestSendersAtNewAddress(t *testing.T) {
	t.Parallel()
	addr, forwarded := netip.MustParseAddr("198.19.0.2"), netip.AddrPortFrom(n2Addrs[0], echoPort+7000)
	start := func(e *edge) { e.Start(e.n2, "--kube-proxy-replacement=false", "--drift-interval=1h") }
	add := func(e *edge) {
		e.IP(e.n2.NS, "address add 198.19.0.2/24 dev eth1", fmt.Sprintf("route add %s via 198.19.0.1", e.web.addrs[0]))
	}
	for name, change := range map[string]func(e *edge, outside []way){
		"running": func(e *edge, _ []way) { add(e) },
		"stopped": func(e *edge, _ []way) {
			e.n2.Agent.Kill()
			add(e)
			e.neverDuring(e.far, forwarded, func() { start(e) })
		},
		"restarted": func(e *edge, _ []way) {
			add(e)
			e.knows(addr)
			e.neverDuring(e.far, forwarded, func() { e.n2.Agent.Kill(); start(e) })
		},
		// The node has nothing new to report, as when the interface of a VPN is made again.
		"known": func(e *edge, outside []way) {
			e.IP(e.n2.NS, "address add 198.19.0.2/32 dev eth0")
			e.knows(addr)
			add(e)
			e.each("the agent has seen the address", outside, echoPort, staysSilent)
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEdge(t)
			e.Varve(e.n1, "service", "delete", "web")
			e.Wire(e.n1.NS, "eth1", e.n2.NS, "eth1")
			e.IP(e.n1.NS, "link set eth1 up", "address add 198.19.0.1/24 dev eth1")
			e.IP(e.n2.NS, "link set eth1 addrgenmode none", "link set eth1 up") // a link-local address would be reported too
			web := e.web.addrs[:1]
			node, outside := []way{{"node", e.n2.NS, web, 0}}, []way{{"outside", e.far, n2Addrs[:1], 7000}}
			e.forward(7000, web)
			e.rules(onlyNodes)
			e.n2.Agent.Kill()
			start(e)
			e.each("the node, through the tunnel", node, echoPort, answers)

			change(e, outside)
			e.knows(addr)
			e.each("the node", node, echoPort, answers)
			e.never("a client outside", e.far, n2Addrs[:1], 7000)
			e.rules(nodesAndWorld)
			e.each("a client outside, which may now", outside, echoPort, answers)
		})
	}
}

// neverDuring fails the test if a client gets an answer while do runs.
func (e *edge) neverDuring(from *testns.NS, to netip.AddrPort, do func()) {
	e.Helper()
	var client sync.WaitGroup
	defer client.Wait()
	ctx, stop := context.WithCancel(e.Context())
	defer stop()
	client.Go(func() {
		for ctx.Err() == nil {
			if from.ExchangeUDP(to, 20*time.Millisecond) == nil {
				e.Errorf("the client gets an answer at %s", to)
				return
			}
		}
	})
	do()
}
