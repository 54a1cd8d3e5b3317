package bpf

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

var networks = map[uint8]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp"}

// dialFrom opens a connection that lasts until the test ends. Others may use the same local port.
func dialFrom(t *testing.T, ns *testns.NS, protocol uint8, from, to netip.AddrPort) (conn net.Conn) {
	t.Helper()
	d := net.Dialer{Timeout: wait, LocalAddr: net.UDPAddrFromAddrPort(from), Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
	}}
	if protocol == unix.IPPROTO_TCP {
		d.LocalAddr = net.TCPAddrFromAddrPort(from)
	}
	do(t, ns, func() (err error) {
		conn, err = d.Dial(networks[protocol], to.String())
		return err
	})
	t.Cleanup(func() { conn.Close() })
	return conn
}

// allSay fails unless each connection works.
func allSay(t *testing.T, when string, conns ...net.Conn) {
	t.Helper()
	for _, c := range conns {
		if err := says(c); err != nil {
			t.Fatalf("%s: %s %s to %s: %v", when, c.LocalAddr().Network(), c.LocalAddr(), c.RemoteAddr(), err)
		}
	}
}

// keysOf returns the keys of a map with translations.
func (n *node) keysOf(t *testing.T, name string) (keys []abi.NATKey) {
	t.Helper()
	var key abi.NATKey
	var value []byte
	rows := n.o.Maps()[name].Iterate()
	for rows.Next(&key, &value) {
		keys = append(keys, key)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return keys
}

// serve adds a service with one backend, and returns its address.
func (n *node) serve(
	t *testing.T, scope abi.ServiceScope, protocol uint8, at netip.Addr, port uint16, flags uint8, backend netip.AddrPort,
) netip.AddrPort {
	t.Helper()
	set := uint64(port)<<16 | uint64(protocol)<<8 | uint64(at.BitLen()) | uint64(scope)
	putService(t, n.o, scope, protocol, netip.AddrPortFrom(at, port), abi.FrontendValue{Set: set}, flags, backend)
	return netip.AddrPortFrom(at, port)
}

// One source port may go to two services with one backend, and to that backend itself, in any order.
func TestWireOnePortToManyDestinations(t *testing.T) {
	n := newNode(t)
	out := n.serveOutside(t, 61000)
	port := uint16(20000)
	bothWays(t, map[string]*testns.NS{"a-pod": n.pods[0], "b-pod": n.pods[1], "b": n.ns, "uplink": n.ns, "out": out}, func(t *testing.T) {
		families(t, func(t *testing.T, v family) {
			six := v.host.Is6()
			local, remote, host := echoes(t, n.pods[1], v.of(n.b)), echoes(t, out, there[six]), echoes(t, n.ns, here[six])
			closed := netip.AddrPortFrom(local.Addr(), 9)
			for protocol := range networks {
				type way struct {
					ns      *testns.NS
					from    netip.Addr
					scope   abi.ServiceScope
					at      netip.Addr
					flags   uint8
					backend netip.AddrPort
					orders  []string // of the services 0 and 1, and the backend
				}
				all := []string{"01b", "b01", "0b1"}
				ways := []way{
					{out, v.outside, abi.ScopeOutside, balancer[six], abi.BackendHere, local, all},
					{out, v.outside, abi.ScopeOutside, balancer[six], 0, remote, []string{"01"}},
					{n.pods[0], v.of(n.a), abi.ScopeInside, serviceOf(v), abi.BackendHere, local, all},
				}
				if protocol == unix.IPPROTO_TCP {
					ways = append(ways, way{out, v.outside, abi.ScopeOutside, balancer[six], abi.BackendHere | abi.BackendHost, host, all})
				}
				for _, w := range ways {
					to := map[rune]netip.AddrPort{'b': w.backend}
					to['0'] = n.serve(t, w.scope, protocol, w.at, 80, w.flags, w.backend)
					to['1'] = n.serve(t, w.scope, protocol, w.at, 81, w.flags, w.backend)
					for _, order := range w.orders {
						port++
						var conns []net.Conn
						for _, next := range order {
							conns = append(conns, dialFrom(t, w.ns, protocol, netip.AddrPortFrom(w.from, port), to[next]))
							allSay(t, fmt.Sprintf("backend %s, order %s", w.backend, order), conns...)
						}
					}
				}
			}
			port++
			for at := range uint16(2) { // an ICMP error must find the socket whose port was replaced
				to := n.serve(t, abi.ScopeOutside, unix.IPPROTO_UDP, balancer[six], 90+at, abi.BackendHere, closed)
				if err := says(dialFrom(t, out, unix.IPPROTO_UDP, netip.AddrPortFrom(v.outside, port), to)); !errors.Is(err, unix.ECONNREFUSED) {
					t.Errorf("nobody listens behind %s, and the client gets %v", to, err)
				}
			}
		})
	})
}

// sourcePorts sends a datagram from each of some ports to a service, and returns the ports from which its backend gets them.
func sourcePorts(t *testing.T, out *testns.NS, server *net.UDPConn, at netip.AddrPort, clients int) map[uint16]bool {
	t.Helper()
	seen := map[uint16]bool{}
	do(t, out, func() error {
		for i := range clients {
			c, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(outside4, uint16(2000+i))), net.UDPAddrFromAddrPort(at))
			if err != nil {
				return err
			}
			_, err = c.Write([]byte{1})
			if err := errors.Join(err, c.Close(), server.SetReadDeadline(time.Now().Add(wait))); err != nil {
				return err
			}
			_, from, err := server.ReadFromUDPAddrPort(make([]byte, 1))
			if err != nil {
				return fmt.Errorf("client %d: %w", i, err)
			}
			seen[from.Port()] = true
		}
		return nil
	})
	return seen
}

// A node forwards far more clients to one backend than its range for translated sources has ports. They get none of the host's.
func TestWireManyClientsOfOneBackend(t *testing.T) {
	n := newNodeWith(t, map[string]uint32{"nat": 1 << 18, "ct4": 1 << 18})
	out := n.serveOutside(t, 61000)
	var server *net.UDPConn
	do(t, out, func() (err error) {
		server, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(there[false], 53)))
		return err
	})
	defer server.Close()
	backend := netip.AddrPortFrom(there[false], 53)
	for port := uint16(1030); port < 65000; port += 1000 {
		dialFrom(t, n.ns, unix.IPPROTO_UDP, netip.AddrPortFrom(here[false], port), backend)
	}
	const clients = 50_000
	n.config(func(c *abi.Config) { c.OtherSeconds = 3600 })
	seen := sourcePorts(t, out, server, n.serve(t, abi.ScopeOutside, unix.IPPROTO_UDP, balancer[false], 53, 0, backend), clients)
	if len(seen) != clients {
		t.Errorf("%d clients have %d ports", clients, len(seen))
	}
	for port := range seen {
		if port < 1024 || (port < 65000 && port%1000 == 30) {
			t.Errorf("a client has the port %d", port)
		}
	}
}

// The host may choose a port that a client of a service has already.
func TestWireHostMakesWay(t *testing.T) {
	n := newNode(t)
	out := n.serveOutside(t, 65535)
	families(t, func(t *testing.T, v family) {
		six := v.host.Is6()
		remote := echoes(t, out, there[six])
		for protocol := range networks {
			at := n.serve(t, abi.ScopeOutside, protocol, balancer[six], 80, 0, remote)
			var conns []net.Conn
			for range 4 {
				conns = append(conns, dialFrom(t, out, protocol, netip.AddrPortFrom(v.outside, 0), at))
			}
			allSay(t, "the clients", conns...)
			for _, key := range n.keysOf(t, "nat") {
				if key.Hook == abi.NATIn && key.Protocol == protocol && key.Dst == abi.AddrFrom(here[six]) {
					port := uint16(key.DstPortBE[0])<<8 | uint16(key.DstPortBE[1])
					conns = append(conns, dialFrom(t, n.ns, protocol, netip.AddrPortFrom(here[six], port), remote))
				}
			}
			if len(conns) != 8 {
				t.Fatalf("%d connections, want one of the host for each client", len(conns))
			}
			allSay(t, "with the host", conns...)
			allSay(t, "again", conns...)
		}
	})
}
