package bpf

import (
	"net"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// The host may choose a port that a client of a service has already, also for a backend behind the tunnel.
func TestWireHostMakesWayInTunnel(t *testing.T) {
	s := newSite(t)
	far := s.addTunnel(t)
	families(t, func(t *testing.T, v family) {
		six, backend := v.host.Is6(), netip.AddrPortFrom(v.remoteContainer(), 53)
		client := dialFrom(t, s.out, udp, netip.AddrPortFrom(v.outside, 0), s.serve(t, abi.ScopeOutside, udp, balancer[six], 53, 0, backend))
		sendText(t, client, "client")
		taken := far.sourcePort(t, "client")
		host := dialFrom(t, s.ns, udp, netip.AddrPortFrom(here[six], taken), backend)
		sendText(t, host, "the host")
		other := far.sourcePort(t, "the host")
		if other == taken {
			t.Fatalf("both have the port %d", taken)
		}
		for port, text := range map[uint16]string{taken: "for the client", other: "for the host"} {
			far.send(t, frame{src: backend.Addr(), dst: here[six], proto: udp, srcPort: 53, dstPort: port, payload: []byte(text)})
		}
		expectText(t, client, "for the client")
		expectText(t, host, "for the host")
	})
}

// A container may use one source port for two services whose backend it is itself.
func TestWireOnePortToItself(t *testing.T) {
	n := newNode(t)
	if err := n.o.SetServiceConfig(abi.ServiceConfig{Flags: abi.ServicesPackets}); err != nil {
		t.Fatal(err)
	}
	port := uint16(20000)
	bothWays(t, map[string]*testns.NS{"a-pod": n.pods[0]}, func(t *testing.T) {
		families(t, func(t *testing.T, v family) {
			itself := echoes(t, n.pods[0], v.of(n.a))
			for protocol := range networks {
				port++
				var conns []net.Conn
				for i, addr := range []netip.Addr{serviceOf(v), serviceOf(v), serviceOf(v).Next()} {
					to := n.serve(t, abi.ScopeInside, protocol, addr, uint16(80+i), abi.BackendHere, itself)
					conns = append(conns, dialFrom(t, n.pods[0], protocol, netip.AddrPortFrom(v.of(n.a), port), to))
					allSay(t, "with "+to.String(), conns...)
				}
			}
		})
	})
}
