package bpf

import (
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// A container has used a port for a service, and the proxy gets the same port for the service's backend. Then both
// flows have the key of one record. Only the proxy's response to the container may get the service's address.
func TestWireProxyHasPortOfServiceFlow(t *testing.T) {
	n := newNode(t)
	n.route(t)
	out := n.outside(t)
	n.asks()
	startRelay(t, n)
	if err := n.o.SetServiceConfig(abi.ServiceConfig{Flags: abi.ServicesPackets, NodePortMin: 30000, NodePortMax: 32767}); err != nil {
		t.Fatal(err)
	}
	for i, server := range []struct {
		ns           *testns.NS
		addr, client netip.Addr
	}{
		{n.pods[1], n.b.v4, n.a.v4}, {n.pods[1], n.b.v6, n.a.v6},
		{n.ns, host4, n.a.v4}, {n.ns, host6, n.a.v6},
		{out, outside4, n.a.v4}, {out, outside6, n.a.v6},
	} {
		t.Run(server.addr.String(), func(t *testing.T) {
			backend, service := netip.AddrPortFrom(server.addr, 53), netip.AddrPortFrom(service6, uint16(1+i))
			if server.addr.Is4() {
				service = netip.AddrPortFrom(service4, service.Port())
			}
			echoAt(t, server.ns, backend)
			putService(t, n.o, abi.ScopeInside, unix.IPPROTO_UDP, service, abi.FrontendValue{Set: uint64(1 + i)}, 0, backend)
			client, err := n.pods[0].DialUDP(t.Context(), service)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			exchange := func(who string, conn net.Conn) {
				t.Helper()
				if err := testns.RoundTrip(conn, who, patience); err != nil {
					t.Fatalf("%s: %v; %v", who, err, n.counters())
				}
			}
			exchange("the container", client)

			var upstream net.Conn
			from := netip.AddrPortFrom(server.client, netip.MustParseAddrPort(client.LocalAddr().String()).Port())
			do(t, n.ns, func() (err error) {
				d := net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(from), Control: transparent}
				upstream, err = d.DialContext(t.Context(), "udp"+suffix(server.addr), backend.String())
				return err
			})
			defer upstream.Close()
			exchange("the proxy", upstream)
			exchange("the container again", client)
		})
	}
}
