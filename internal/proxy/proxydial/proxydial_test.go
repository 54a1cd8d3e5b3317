package proxydial

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestMain(m *testing.M) { os.Exit(testns.Main(testleak.Tests{M: m}, "proxydial")) }

// portsTo opens two connections to each of four servers at an address, with only two ephemeral ports. It returns their source ports.
func portsTo(t *testing.T, at netip.Addr, listen net.ListenConfig) (ports []uint16) {
	t.Helper()
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("40000 40001"), 0); err != nil {
		t.Fatal(err)
	}
	for port := range uint16(4) {
		server := netip.AddrPortFrom(at, 53+port)
		listener, err := listen.Listen(t.Context(), "tcp", server.String())
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		for range 2 {
			conn, err := Dialer{}.Dial(t.Context(), at, server)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			ports = append(ports, netip.MustParseAddrPort(conn.LocalAddr().String()).Port())
		}
	}
	return ports
}

func TestServersOnTheHostGetNoEphemeralPort(t *testing.T) {
	for _, at := range []string{"127.0.0.1", "::1"} {
		for _, port := range portsTo(t, netip.MustParseAddr(at), net.ListenConfig{}) {
			if port < 61000 {
				t.Errorf("a connection to %s has the port %d, which a client may choose too", at, port)
			}
		}
	}
}

// The route delivers packets for an address that the host does not have.
func TestOtherServersShareTheEphemeralPorts(t *testing.T) {
	at := netip.MustParseAddr("2001:db8::1")
	route := exec.CommandContext(t.Context(), "ip", "route", "replace", "local", at.String(), "dev", "lo")
	if out, err := route.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", route, err, out)
	}
	for _, port := range portsTo(t, at, net.ListenConfig{Control: Dialer{}.control(netip.AddrPortFrom(at, 0))}) {
		if port != 40000 && port != 40001 {
			t.Errorf("a connection has the port %d, want an ephemeral one", port)
		}
	}
}
