package bpf

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// asks gives a an egress policy that allows only port 53 of pods, the host and the world,
// and only through the proxy.
func (w *testbed) asks() {
	w.t.Helper()
	var rows []row
	for _, class := range []uint64{abi.ClassPod, uint64(abi.IdentityHost), uint64(abi.IdentityWorldIPv4), uint64(abi.IdentityWorldIPv6)} {
		for _, proto := range []uint8{6, 17} {
			rows = append(rows, allow(class, proto, 53))
		}
	}
	w.enforce(&w.a, abi.Egress, rows...)
	var key abi.PolicyKey
	var value abi.PolicyValue
	it := w.o.Policy.Iterate()
	var asking []abi.PolicyKey
	for it.Next(&key, &value) {
		if key.Table == w.a.value.Egress.Table {
			asking = append(asking, key)
		}
	}
	for i, key := range asking {
		w.put(w.o.Policy, key, abi.PolicyValue{Row: uint64(100 + i), Verdict: abi.VerdictAllow, Flags: abi.PolicyDNS})
	}
	w.a.value.Egress.Flags |= abi.PolicyAsks
	w.put(w.o.Endpoints, abi.EndpointKey{Ifindex: w.a.ifindex}, w.a.value)
}

// TestWireProxy sends questions from a container to a server in another container, on the
// host and outside, over UDP and TCP, IPv4 and IPv6. All of them must go through the proxy,
// and must reach the server from the container's address.
func TestWireProxy(t *testing.T) {
	n := newNode(t)
	n.route(t)
	out := n.outside(t)
	n.asks()
	// Only pods may talk to b, so the proxy can do so only with a's address.
	n.enforce(&n.b, abi.Ingress, allow(abi.ClassPod, 6, 53), allow(abi.ClassPod, 17, 53))
	r := startRelay(t, n)
	for _, server := range []struct {
		where string
		ns    *testns.NS
		addr  netip.Addr
	}{
		{"container", n.pods[1], n.b.v4}, {"container", n.pods[1], n.b.v6},
		{"host", n.ns, host4}, {"host", n.ns, host6},
		{"outside", out, outside4}, {"outside", out, outside6},
	} {
		at := netip.AddrPortFrom(server.addr, 53)
		echoAt(t, server.ns, at)
		for network, exchange := range map[string]func(netip.AddrPort, time.Duration) error{
			"udp": n.pods[0].ExchangeUDP, "tcp": n.pods[0].ExchangeTCP,
		} {
			t.Run(fmt.Sprintf("%s %s %s", server.where, network, server.addr), func(t *testing.T) {
				for range 3 {
					before := r.asked.Load()
					if err := exchange(at, patience); err != nil {
						t.Fatalf("%v; %v", err, n.counters())
					}
					if got := r.asked.Load() - before; got != 1 {
						t.Errorf("the proxy saw %d questions, want 1", got)
					}
				}
			})
		}
	}
	// The proxy does not get packets for other ports or in the other direction.
	before := r.asked.Load()
	echoAt(t, n.pods[1], netip.AddrPortFrom(n.b.v4, 54))
	if err := n.pods[0].ExchangeUDP(netip.AddrPortFrom(n.b.v4, 54), silence); err == nil {
		t.Error("port 54 is open")
	}
	if got := r.asked.Load() - before; got != 0 {
		t.Errorf("the proxy saw %d packets for another port", got)
	}
}

// TestWireProxyBusyPort: the proxy may use the same source port as the container, for
// example after one of them was restarted. Both still get the right answers.
func TestWireProxyBusyPort(t *testing.T) {
	n := newNode(t)
	n.route(t)
	n.asks()
	r := startRelay(t, n)
	at := netip.AddrPortFrom(n.b.v4, 53)
	echoAt(t, n.pods[1], at)
	c, err := n.pods[0].DialUDP(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := testns.RoundTrip(c, "one", patience); err != nil {
		t.Fatal(err)
	}
	// The proxy's own exchange uses the port of the container.
	var up net.Conn
	do(t, n.ns, func() (err error) {
		port := c.LocalAddr().(*net.UDPAddr).Port
		d := net.Dialer{LocalAddr: &net.UDPAddr{IP: n.a.v4.AsSlice(), Port: port}, Control: transparent}
		up, err = d.DialContext(t.Context(), "udp4", at.String())
		return err
	})
	defer up.Close()
	if err := testns.RoundTrip(up, "upstream", patience); err != nil {
		t.Fatalf("%v; %v", err, n.counters())
	}
	before := r.asked.Load()
	if err := testns.RoundTrip(c, "two", patience); err != nil {
		t.Fatalf("%v; %v", err, n.counters())
	}
	if r.asked.Load() != before+1 {
		t.Error("a question bypassed the proxy")
	}
}

// TestWireProxyAway: without a proxy, or if another process uses its port, no packet
// passes, neither past the proxy nor to a server on the host.
func TestWireProxyAway(t *testing.T) {
	n := newNode(t)
	n.route(t)
	n.asks()
	for _, a := range []netip.Addr{host4, n.b.v4} {
		ns := n.ns
		if a == n.b.v4 {
			ns = n.pods[1]
		}
		echoAt(t, ns, netip.AddrPortFrom(a, 53))
	}
	refused := func(when string) {
		t.Helper()
		for _, a := range []netip.Addr{host4, n.b.v4} {
			before := n.counters()[counterName(abi.ProxyMissing, abi.Egress)]
			at := netip.AddrPortFrom(a, 53)
			if n.pods[0].ExchangeUDP(at, silence) == nil || n.pods[0].ExchangeTCP(at, silence) == nil {
				t.Errorf("%s: %s answered", when, a)
			}
			if n.counters()[counterName(abi.ProxyMissing, abi.Egress)] < before+2 {
				t.Errorf("%s: counters %v", when, n.counters())
			}
		}
	}
	refused("never started")
	r := startRelay(t, n)
	if err := n.pods[0].ExchangeUDP(netip.AddrPortFrom(n.b.v4, 53), patience); err != nil {
		t.Fatal(err)
	}
	r.stop()
	refused("stopped")
	var at abi.Proxy
	if err := n.o.Proxy.Lookup(uint32(0), &at); err != nil {
		t.Fatal(err)
	}
	echoAt(t, n.ns, netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(at.PortBE[0])<<8|uint16(at.PortBE[1])))
	refused("another on its port")
}

// TestAroundProxy: if policy allows a server only through the proxy, it cannot send packets
// directly to the container, and packets of the container do not reach it through the
// host's network stack.
func TestAroundProxy(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.asks()
	families(t, func(t *testing.T, v family) {
		// The host's network stack may change the source address, and the packet is judged
		// after that.
		w.from(w.b, v.out(w.b, v.of(w.a), udp, 53, 4000, 0)).accepted(t, passed, abi.Egress)
		w.to(w.a, v.in(v.of(w.b), w.a, udp, 53, 4000, 0)).refused(t, abi.ProxyBypassed, abi.Ingress)
		w.to(w.b, v.in(v.of(w.a), w.b, udp, 4000, 53, 0)).refused(t, abi.ProxyBypassed, abi.Ingress)
		w.from(w.b, v.out(w.b, v.of(w.a), udp, 54, 4000, 0)).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.forget()
	})
}
