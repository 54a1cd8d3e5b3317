package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// A peer is who it is at every address of a node, and whichever host's firewall has translated its packets.
func TestPeersByEveryWay(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"tunnel": nil, "native": {native}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEdge(t, append(args, "--bpf-lb-sock=false")...)
			if args != nil {
				e.routes(e.n1, e.n2, true)
				e.routes(e.n2, e.n1, true)
			}
			bad := e.run(e.n2, "bad")
			for _, part := range []struct {
				name string
				run  func(bad *container)
			}{
				{"second address", e.secondAddress}, {"second link", e.secondLink}, {"kube-proxy", e.forwardedByFirewall},
				{"node policy", e.nodeKnowsContainers}, {"link-local", e.linkLocal}, {"many addresses", e.manyAddresses},
			} {
				t.Run(part.name, func(sub *testing.T) {
					e.TB = sub
					defer func() { e.TB = t }()
					part.run(bad)
				})
			}
		})
	}
}

const denyBad = `"ingress": [{"fromEntities": ["all"]}], "ingressDeny": [{"fromEndpoints": [{"matchLabels": {"app": "bad"}}]}]`

// rules replaces the rules of web, and waits until all nodes have them.
func (e *edge) rules(rules string) {
	e.Helper()
	e.policy(e.n1, "web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, `+rules+`}`)
	e.equal()
}

// translate makes a node's firewall lead the ports at some of its addresses to web. With masquerade, it also replaces
// the source, as kube-proxy does.
func (e *edge) translate(node *testns.NS, addrs []netip.Addr, offset uint16, masquerade bool) {
	e.Helper()
	rules := "add table inet more; add chain inet more pre { type nat hook prerouting priority dstnat; }" +
		"; add chain inet more post { type nat hook postrouting priority srcnat; }"
	for i, addr := range addrs {
		for _, port := range []uint16{echoPort, httpPort} {
			rules += fmt.Sprintf("; add rule inet more pre %s daddr %s meta l4proto { tcp, udp } th dport %d dnat to %s",
				[]string{"ip", "ip6"}[i], addr, port+offset, netip.AddrPortFrom(e.web.addrs[i], port))
		}
	}
	if masquerade {
		rules += "; add rule inet more post ct status dnat masquerade"
	}
	e.Exec(node, "nft", rules)
}

// knows waits until both nodes take an address for a node's.
func (e *edge) knows(addr netip.Addr) {
	e.Helper()
	e.Eventually("the log has "+addr.String(), func(ctx context.Context) error {
		return e.printed(ctx, "bpf ipcache list", netip.PrefixFrom(addr, addr.BitLen()).String())
	})
	e.equal()
}

// never fails the test if a client gets an answer at one of the addresses.
func (e *edge) never(what string, from *testns.NS, addrs []netip.Addr, offset uint16) {
	e.Helper()
	for _, addr := range addrs {
		if err := staysSilent(e.Context(), from, netip.AddrPortFrom(addr, echoPort+offset)); err != nil {
			e.Errorf("%s, at %s: %v", what, addr, err)
		}
	}
}

func (e *edge) secondAddress(bad *container) {
	second := parseAddrs("192.0.2.101", "2001:db8::101")
	e.IP(e.n1.NS, "address add 192.0.2.101/24 dev eth0", "address add 2001:db8::101/64 dev eth0 nodad preferred_lft 0")
	e.translate(e.n1.NS, second, toHostPort, false)
	e.knows(second[1])
	node, other := []way{{"node", e.n2.NS, second, toHostPort}}, []way{{"container", e.other.NS, second, toHostPort}}

	e.rules(denyBad)
	e.each("not denied", append(node, other...), echoPort, answers)
	e.never("a denied container", bad.NS, second, toHostPort)

	e.rules(`"ingress": [{"fromEntities": ["remote-node"]}]`)
	e.each("only for nodes", node, echoPort, answers)
	e.never("a container that is no node", bad.NS, second, toHostPort)
}

// On a link that the tunnel does not use, a node cannot name its containers.
func (e *edge) secondLink(bad *container) {
	second := parseAddrs("198.19.0.1")
	e.Wire(e.n1.NS, "eth1", e.n2.NS, "eth1")
	e.IP(e.n1.NS, "link set eth1 up", "address add 198.19.0.1/24 dev eth1")
	e.IP(e.n2.NS, "link set eth1 up", "address add 198.19.0.2/24 dev eth1")
	e.translate(e.n1.NS, second, toHostPort, false)
	e.knows(second[0])
	e.knows(second[0].Next())

	e.rules(`"ingress": [{"fromEntities": ["cluster"]}]`)
	e.each("all are allowed", []way{{"container", bad.NS, second, toHostPort}, {"node", e.n2.NS, second, toHostPort}}, echoPort, answers)
	for _, rules := range []string{denyBad, `"ingress": [{"fromEntities": ["remote-node"]}]`} {
		e.rules(rules)
		e.never(rules, bad.NS, second, toHostPort)
	}
	e.says("observe --verdict DROPPED", "client address unknown")
}

func (e *edge) forwardedByFirewall(bad *container) {
	const offset = 7000
	e.translate(e.n2.NS, n2Addrs, offset, true)
	outside, other := []way{{"outside", e.far, n2Addrs, offset}}, []way{{"container", e.other.NS, n2Addrs, offset}}

	e.rules(denyBad)
	e.each("not denied", append(outside, other...), echoPort, answers)
	e.never("a denied container", bad.NS, n2Addrs, offset)

	e.rules(`"ingress": [{"fromEntities": ["remote-node"]}]`)
	e.never("a container that is no node", bad.NS, n2Addrs, offset)
	e.never("a client outside", e.far, n2Addrs, offset)

	e.ingress(requestRule(`"fromEntities": ["world"],`, "/world"), requestRule(`"fromEndpoints": [{}],`, "/container"))
	e.each("requests", outside, httpPort, getsOnly("/world"))
	e.each("requests", other, httpPort, getsOnly("/container"))
}

func (e *edge) nodeKnowsContainers(bad *container) {
	e.Echo(e.n1.NS, 80, n1Addrs...)
	defer e.Varve(e.n1, "policy", "delete", "ccnp/nodes")
	for _, rules := range []string{
		denyBad, `"ingress": [{"fromEntities": ["remote-node"]}, {"fromEndpoints": [{"matchLabels": {"app": "other"}}]}]`,
	} {
		e.policyForNodes("nodes", `{"nodeSelector": {}, `+rules+`}`)
		e.each(rules, []way{{"container", e.other.NS, n1Addrs, 0}, {"node", e.n2.NS, n1Addrs, 0}}, echoPort, answers)
		e.never(rules, bad.NS, n1Addrs, 0)
		err := errors.Join(verdictIs(e.Context(), e.n1, "other", n1Addrs[0], true), verdictIs(e.Context(), e.n1, "bad", n1Addrs[0], false))
		if err != nil {
			e.Error(err)
		}
	}
}

// VRRP for IPv6 is sent from a link-local address.
func (e *edge) linkLocal(*container) {
	stranger := e.AddMachine("stranger")
	e.IP(e.n2.NS, "-6 address flush dev eth0 scope link", "address add fe80::2/64 dev eth0 nodad")
	e.IP(stranger.NS, "-6 address flush dev eth0 scope link", "address add fe80::9/64 dev eth0 nodad")
	e.knows(netip.MustParseAddr("fe80::2"))
	defer e.Varve(e.n1, "policy", "delete", "ccnp/nodes")
	for rule, want := range map[string][2]bool{
		`"fromEntities": ["cluster"]`: {true, false}, `"fromEntities": ["world"]`: {false, true}, `"fromCIDR": ["fe80::/10"]`: {true, true},
	} {
		e.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{`+rule+`}]}`)
		for i, from := range []*testns.NS{e.n2.NS, stranger.NS} {
			e.Eventually(fmt.Sprintf("%s from %s", rule, from.Name()), func(ctx context.Context) error {
				if err := advertises(ctx, from, e.n1.NS); (err == nil) != want[i] {
					return errors.Join(fmt.Errorf("want arrival: %t", want[i]), err)
				}
				return verdictIs(ctx, e.n1, []string{"fe80::2", "fe80::9"}[i], n1Addrs[1], want[i])
			})
		}
	}
}

// advertises sends a packet of VRRP to all machines on the link, and returns an error unless it arrives at one.
func advertises(ctx context.Context, from, to *testns.NS) error {
	var group string
	if err := from.Do(func() error {
		l, err := net.InterfaceByName("eth0")
		if err == nil {
			group = fmt.Sprint("ff02::1%", l.Index)
		}
		return err
	}); err != nil {
		return errors.Join(err, ctx.Err())
	}
	return arrives(from, to, "ip6:112", group, "::", 10)
}

func (e *edge) manyAddresses(bad *container) {
	for i := range 400 {
		e.IP(e.n1.NS, fmt.Sprintf("address add 198.18.%d.%d/32 dev lo", i/200, i%200+1))
	}
	e.IP(e.n1.NS, "address add 2001:db8:5::1/128 dev lo nodad")
	last, late := parseAddrs("198.18.1.200", "2001:db8:5::1"), parseAddrs("198.18.9.9", "2001:db8:9::9")
	e.Echo(e.n1.NS, 80, last...)
	e.Echo(e.far, 80, farAddrs...)
	e.knows(last[1])
	e.each("without a policy", []way{{"here", e.near.NS, last, 0}}, echoPort, answers)
	e.IP(e.n2.NS, "route add 198.18.0.0/16 via 192.0.2.1", "route add 2001:db8:5::1 via 2001:db8::1")
	e.each("without a policy", []way{{"elsewhere", bad.NS, last, 0}}, echoPort, answers)

	e.policy(e.n1, "web", `{"endpointSelector": {}, "egress": [{"toEntities": ["world"]}, {"toCIDR": ["0.0.0.0/0", "::/0"]}]}`)
	e.equal()
	for _, c := range []*container{e.near, bad} {
		e.each("the world", []way{{c.name, c.NS, farAddrs, 0}}, echoPort, answers)
		e.never(c.name, c.NS, last, 0)
		if err := verdictIs(e.Context(), c.node, c.name, last[0], false); err != nil {
			e.Error(err)
		}
	}

	e.n1.Agent.Kill()
	e.IP(e.n1.NS, "address add 198.18.9.9/32 dev lo", "address add 2001:db8:9::9/128 dev lo nodad")
	e.Echo(e.n1.NS, 80, late...)
	e.each("the host itself", []way{{"loopback", e.n1.NS, late, 0}}, echoPort, answers)
	e.never("an address that the log lacks", e.near.NS, late, 0)
}

// A new endpoint gets no answers that an earlier one has asked for, also with the same name and labels, and also if the
// agent of the sender's node was dead meanwhile.
func TestNewEndpointInheritsNoFlow(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.machine("n2")
	w.Start(n2, w.invitation("--worker")...)
	near, far := w.run(n1, "near"), w.run(n2, "far")
	w.policy(n1, "senders",
		`{"endpointSelector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["asker"]}]}, "egress": [{}]}`)
	listen := func(ns *testns.NS, port int) (c net.PacketConn) {
		w.Must(ns.Do(func() (err error) {
			c, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp", fmt.Sprint(":", port))
			return err
		}))
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	sends := func(from, to net.PacketConn, addr netip.Addr, port uint16) error {
		_, err := from.WriteTo([]byte("x"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, port)))
		if err = errors.Join(err, to.SetReadDeadline(time.Now().Add(silence))); err == nil {
			_, _, err = to.ReadFrom(make([]byte, 8))
		}
		return err
	}
	senders := map[*container]net.PacketConn{near: listen(near.NS, 7000), far: listen(far.NS, 7000)}
	asker := w.run(n1, "asker")
	socket := listen(asker.NS, 5060)
	for _, dead := range []bool{false, true} {
		w.equal()
		for c, sender := range senders {
			for i, addr := range c.addrs {
				w.Eventually("an answer of "+c.name, func(context.Context) error {
					return errors.Join(sends(socket, sender, addr, 7000), sends(sender, socket, asker.addrs[i], 5060))
				})
			}
		}
		if dead {
			n2.Agent.Kill()
		}
		w.Varve(n1, "endpoint", "delete", "asker")
		asker = w.run(n1, "asker", "--address", fmt.Sprintf("%s,%s", asker.addrs[0], asker.addrs[1]))
		socket = listen(asker.NS, 5060)
		if dead {
			w.Start(n2)
		}
		w.equal()
		for c, sender := range senders {
			for _, addr := range asker.addrs {
				if err := sends(sender, socket, addr, 5060); !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("dead agent %t: %s, which may send nothing, to %s: got %v, want a timeout", dead, c.name, addr, err)
				}
			}
		}
	}
}

// A node whose agent is dead does not know the new containers of other nodes. One of them may be denied.
func TestUnknownContainerMightBeDenied(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.machine("n2")
	w.Start(n2, w.invitation("--worker")...)
	web, open := w.run(n2, "web"), w.run(n2, "open")
	w.policy(n1, "web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, `+denyBad+`}`)
	known := w.run(n1, "known")
	w.equal()
	n2.Agent.Kill()
	bad := w.run(n1, "bad")
	w.speaks("a known container", known.NS, web.addrs...)
	w.speaks("to a container without such rules", bad.NS, open.addrs...)
	if err := refused(bad.NS, web.addrs...); err != nil {
		t.Error(err)
	}
}

// The same for a destination: a node that lacks a new container must not let through what egressDeny names.
func TestUnknownDestinationMightBeDenied(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.machine("n2")
	w.Start(n2, w.invitation("--worker")...)
	client, open := w.run(n2, "client"), w.run(n2, "open")
	w.policy(n1, "client", `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toEntities": ["all"]}],
		"egressDeny": [{"toEndpoints": [{"matchLabels": {"app": "bad"}}]}]}`)
	known := w.run(n1, "known")
	w.equal()
	n2.Agent.Kill()
	bad := w.run(n1, "bad")
	w.speaks("to a known container", client.NS, known.addrs...)
	w.speaks("from a container without such rules", open.NS, bad.addrs...)
	if err := refused(client.NS, bad.addrs...); err != nil {
		t.Error(err)
	}
}
