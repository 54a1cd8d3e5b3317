package bpf

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// serviceOf returns an address of the family that no interface has.
func serviceOf(v family) netip.Addr {
	if v.host.Is4() {
		return service4
	}
	return service6
}

// echoes starts an echo server for each protocol on one port.
func echoes(t *testing.T, ns *testns.NS, at netip.Addr) netip.AddrPort {
	t.Helper()
	udp, err := ns.EchoUDP(netip.AddrPortFrom(at, 0))
	if err != nil {
		t.Fatal(err)
	}
	tcp, err := ns.EchoTCP(udp.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(udp.Close(), tcp.Close()); err != nil {
			t.Error(err)
		}
	})
	return udp.Addr()
}

func noOffload(t *testing.T, ns *testns.NS, link string) {
	t.Helper()
	if err := testns.NoOffload(ns, link); err != nil {
		t.Fatal(err)
	}
}

// bothWays runs fn twice: once with checksums that are computed by the sender, and once
// with checksum offload. A wrong checksum is noticed only in the first case.
func bothWays(t *testing.T, interfaces map[string]*testns.NS, fn func(t *testing.T)) {
	t.Run("offload", fn)
	for name, ns := range interfaces {
		noOffload(t, ns, name)
	}
	t.Run("no offload", fn)
}

// survivesRemoval checks that a connection continues after its backend has left the service, and
// that the client gets an error when nobody has the backend's address any more.
func (n *node) survivesRemoval(t *testing.T, from *testns.NS, at, backend netip.AddrPort, set uint64) {
	t.Helper()
	conn, err := from.DialTCP(t.Context(), at)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	if err := says(conn); err != nil {
		t.Error(err)
	}
	row := abi.BackendKey{Set: set, Addr: abi.AddrFrom(backend.Addr()), PortBE: portBE(backend.Port()), Protocol: unix.IPPROTO_TCP}
	if err := n.o.Maps()["backends"].Delete(row); err != nil {
		t.Fatal(err)
	}
	if err := says(conn); err != nil {
		t.Errorf("%s: the backend left the service, and its connection broke: %v", at, err)
	}
	key, had := abi.IPCacheKey{Addr: row.Addr}, abi.IPCacheValue{}
	if err := errors.Join(n.o.IPCache.Lookup(key, &had), n.o.IPCache.Delete(key)); err != nil {
		t.Fatal(err)
	}
	if err := says(conn); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("%s: the backend no longer exists, and the client gets %v", at, err)
	}
	n.put(n.o.IPCache, key, had)
}

// refuses returns an error if a client does not get the same error as from a closed port.
func refuses(exchange func(netip.AddrPort, time.Duration) error, at netip.AddrPort) error {
	if err := exchange(at, wait); !errors.Is(err, unix.ECONNREFUSED) {
		return fmt.Errorf("%s has no backends, and the client gets: %w", at, err)
	}
	return nil
}

// fromOnePort lets a client send something, always from the same port, and wait a short
// time for the answer.
func fromOnePort(ns *testns.NS, protocol uint8, to netip.AddrPort) error {
	const port, patience = 7777, 300 * time.Millisecond
	return ns.Do(func() error {
		d := net.Dialer{Timeout: patience, LocalAddr: &net.UDPAddr{Port: port}}
		network := "udp"
		if protocol == unix.IPPROTO_TCP {
			d.LocalAddr, network = &net.TCPAddr{Port: port}, "tcp"
		}
		conn, err := d.Dial(network, to.String())
		if err != nil {
			return err
		}
		defer conn.Close()
		if c, ok := conn.(*net.TCPConn); ok {
			_ = c.SetLinger(0) // otherwise the port stays in use for a while
		}
		return testns.RoundTrip(conn, "varve", patience)
	})
}

// reusesPort connects from one port to several addresses of one backend, one after the other.
func reusesPort(t *testing.T, client *testns.NS, addresses ...netip.AddrPort) {
	t.Helper()
	for _, to := range addresses {
		do(t, client, func() error {
			conn, err := (&net.Dialer{Timeout: wait, LocalAddr: &net.TCPAddr{Port: 7777}}).Dial("tcp", to.String())
			if err != nil {
				return err
			}
			return errors.Join(says(conn), conn.(*net.TCPConn).SetLinger(0), conn.Close()) // otherwise the port stays in use for a while
		})
	}
}

// TestWireServiceTriedAgain: a client got no answer from a service, and tries again from
// the same port. It must get an answer from the same backend, or from another one if the
// first is no longer used.
func TestWireServiceTriedAgain(t *testing.T) {
	n := newNode(t)
	if err := n.o.SetServiceConfig(abi.ServiceConfig{Flags: abi.ServicesPackets, NodePortMin: 30000, NodePortMax: 32767}); err != nil {
		t.Fatal(err)
	}
	families(t, func(t *testing.T, v family) {
		client := n.pods[0]
		other, own := echoes(t, n.pods[1], v.of(n.b)), echoes(t, client, v.of(n.a))
		at := netip.AddrPortFrom(serviceOf(v), 80)
		for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			set := uint64(80)<<8 | uint64(protocol)
			putService(t, n.o, abi.ScopeInside, protocol, at, abi.FrontendValue{Set: set}, abi.BackendHere, other)
			try := func() error { return fromOnePort(client, protocol, at) }
			n.enforce(&n.b, abi.Ingress, allow(uint64(abi.IdentityHost), 6, 1))
			if try() == nil {
				t.Fatalf("protocol %d: the backend answers, although policy denies it", protocol)
			}
			n.policy(&n.b, abi.Ingress, false)
			if err := try(); err != nil {
				t.Errorf("protocol %d: the second try: %v", protocol, err)
			}

			n.enforce(&n.b, abi.Ingress, allow(uint64(abi.IdentityHost), 6, 1))
			if try() == nil {
				t.Fatalf("protocol %d: the silent backend answers", protocol)
			}
			putService(t, n.o, abi.ScopeInside, protocol, at, abi.FrontendValue{Set: set}, abi.BackendHere, own)
			silent := abi.BackendKey{Set: set, Addr: abi.AddrFrom(other.Addr()), PortBE: portBE(other.Port()), Protocol: protocol}
			n.put(n.o.Maps()["backends"], silent, abi.BackendValue{Tier: abi.TierSilent, Flags: abi.BackendHere})
			if err := try(); err != nil {
				t.Errorf("protocol %d: the backend is silent, there is another one, and the client gets: %v", protocol, err)
			}
			n.policy(&n.b, abi.Ingress, false)
		}
	})
}

// TestWireServiceByPacket: a container whose sockets are not translated can reach a
// service, even if it is itself the backend. Policy applies to the backend.
func TestWireServiceByPacket(t *testing.T) {
	n := newNode(t)
	if err := n.o.SetServiceConfig(abi.ServiceConfig{Flags: abi.ServicesPackets, NodePortMin: 30000, NodePortMax: 32767}); err != nil {
		t.Fatal(err)
	}
	bothWays(t, map[string]*testns.NS{"a-pod": n.pods[0], "b-pod": n.pods[1]}, func(t *testing.T) {
		families(t, func(t *testing.T, v family) {
			other, own := echoes(t, n.pods[1], v.of(n.b)), echoes(t, n.pods[0], v.of(n.a))
			for i, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
				exchange := []func(netip.AddrPort, time.Duration) error{n.pods[0].ExchangeTCP, n.pods[0].ExchangeUDP}[i]
				for port, backend := range map[uint16]netip.AddrPort{80: other, 81: own} {
					at := netip.AddrPortFrom(serviceOf(v), port)
					putService(t, n.o, abi.ScopeInside, protocol, at, abi.FrontendValue{Set: uint64(port)<<8 | uint64(protocol)}, abi.BackendHere, backend)
					if err := exchange(at, wait); err != nil {
						t.Errorf("protocol %d, port %d: %v", protocol, port, err)
					}
				}
				nobody := netip.AddrPortFrom(serviceOf(v), 82)
				putService(t, n.o, abi.ScopeInside, protocol, nobody, abi.FrontendValue{Set: 82<<8 | uint64(protocol)}, 0)
				if err := refuses(exchange, nobody); err != nil {
					t.Errorf("protocol %d: %v", protocol, err)
				}
			}
			at := netip.AddrPortFrom(serviceOf(v), 80)
			reusesPort(t, n.pods[0], at, other, at)
			n.survivesRemoval(t, n.pods[0], at, other, 80<<8|unix.IPPROTO_TCP)
			putService(t, n.o, abi.ScopeInside, unix.IPPROTO_TCP, at, abi.FrontendValue{Set: 80<<8 | unix.IPPROTO_TCP}, abi.BackendHere, other)
			n.enforce(&n.b, abi.Ingress, allow(uint64(abi.IdentityHost), 6, 1))
			if err := n.pods[0].ExchangeTCP(at, 300*time.Millisecond); err == nil {
				t.Error("policy denies the backend, but the container reached it through its service")
			}
			n.enforce(&n.b, abi.Ingress, allow(abi.ClassPod, 6, other.Port()))
			if err := n.pods[0].ExchangeTCP(at, wait); err != nil {
				t.Errorf("policy allows the backend's port: %v", err)
			}
			n.policy(&n.b, abi.Ingress, false)
		})
	})
}

// Addresses by "is IPv6": of the node, of a load balancer, and of a backend on another machine.
var (
	here     = map[bool]netip.Addr{false: netip.MustParseAddr("203.0.113.1"), true: netip.MustParseAddr("2001:db8::1")}
	balancer = map[bool]netip.Addr{false: netip.MustParseAddr("203.0.113.99"), true: netip.MustParseAddr("2001:db8::99")}
	there    = map[bool]netip.Addr{false: netip.MustParseAddr("203.0.113.8"), true: netip.MustParseAddr("2001:db8::8")}
)

// serveOutside lets the node serve clients on another machine, and returns that machine.
func (n *node) serveOutside(t *testing.T, firstNATPort uint16) *testns.NS {
	t.Helper()
	out, _ := n.attachOutside(t, firstNATPort)
	return out
}

// attachOutside does the same, and also returns the programs.
func (n *node) attachOutside(t *testing.T, firstNATPort uint16) (*testns.NS, *Uplinks) {
	t.Helper()
	out := n.outside(t)
	uplinks, err := n.o.LoadUplinks(0, false)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	t.Cleanup(uplinks.Close)
	do(t, n.ns, func() error {
		l, err := netlink.LinkByName("uplink")
		if err != nil {
			return err
		}
		errs := []error{uplinks.Attach(l.Attrs().Index), uplinks.Attach(l.Attrs().Index)}
		for _, limit := range []string{"ipv4/icmp_ratelimit", "ipv6/icmp/ratelimit"} { // otherwise a refusal could be delayed
			errs = append(errs, os.WriteFile("/proc/sys/net/"+limit, []byte("0"), 0))
		}
		for _, six := range []bool{false, true} {
			errs = append(errs, addAddr(l, here[six]), netlink.RouteAdd(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: whole(there[six]), Scope: netlink.SCOPE_LINK}))
			n.put(n.o.Maps()["node_addresses"], abi.IPCacheKey{Addr: abi.AddrFrom(here[six])}, abi.NodeAddress{})
		}
		return errors.Join(errs...)
	})
	do(t, out, func() error {
		l, err := netlink.LinkByName("out")
		errs := []error{err}
		for _, six := range []bool{false, true} {
			errs = append(errs, addAddr(l, there[six]), netlink.RouteAdd(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: whole(here[six]), Scope: netlink.SCOPE_LINK}),
				netlink.RouteAdd(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: whole(balancer[six]), Gw: here[six].AsSlice()}))
		}
		return errors.Join(append(errs, os.WriteFile("/proc/sys/net/ipv4/conf/all/accept_local", []byte("1"), 0))...)
	})
	err = n.o.SetServiceConfig(abi.ServiceConfig{
		Flags: abi.ServicesPackets, NodePortMin: 30000, NodePortMax: 32767, NATPortMin: firstNATPort, NATPortMax: 65535,
		Source4: abi.AddrFrom(here[false]), Source6: abi.AddrFrom(here[true]),
	})
	if err != nil {
		t.Fatal(err)
	}
	return out, uplinks
}

// TestWireServiceFromOutside: clients on other machines reach a service at the node's
// address. Its backend is on this node or on another one. If nobody listens there, the
// clients get an ICMP error.
func TestWireServiceFromOutside(t *testing.T) {
	n := newNode(t)
	out := n.serveOutside(t, 32768)
	bothWays(t, map[string]*testns.NS{"b-pod": n.pods[1], "b": n.ns, "uplink": n.ns, "out": out}, func(t *testing.T) {
		families(t, func(t *testing.T, v family) {
			six := v.host.Is6()
			local, remote := echoes(t, n.pods[1], v.of(n.b)), echoes(t, out, there[six])
			anywhere := netip.IPv4Unspecified()
			if six {
				anywhere = netip.IPv6Unspecified()
			}
			for i, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
				exchange := []func(netip.AddrPort, time.Duration) error{out.ExchangeTCP, out.ExchangeUDP}[i]
				for port, backend := range map[uint16]netip.AddrPort{30080: local, 30081: remote} {
					flags := abi.BackendHere
					if backend == remote {
						flags = 0
					}
					f := abi.FrontendValue{Set: uint64(port)<<8 | uint64(protocol)}
					putService(t, n.o, abi.ScopeOutside, protocol, netip.AddrPortFrom(anywhere, port), f, flags, backend)
					if err := exchange(netip.AddrPortFrom(here[six], port), wait); err != nil {
						t.Errorf("protocol %d, port %d: %v", protocol, port, err)
					}
				}
				// At an address of the node, and at one that belongs only to the service.
				for _, nobody := range []netip.AddrPort{netip.AddrPortFrom(here[six], 30084), netip.AddrPortFrom(balancer[six], 84)} {
					key := nobody
					if key.Port() == 30084 {
						key = netip.AddrPortFrom(anywhere, 30084)
					}
					putService(t, n.o, abi.ScopeOutside, protocol, key, abi.FrontendValue{Set: 84<<8 | uint64(protocol)}, 0)
					if err := refuses(exchange, nobody); err != nil {
						t.Errorf("protocol %d: %v", protocol, err)
					}
				}
			}
			n.survivesRemoval(t, out, netip.AddrPortFrom(here[six], 30080), local, 30080<<8|unix.IPPROTO_TCP)
			for _, port := range []uint16{30085, 30086} {
				f := abi.FrontendValue{Set: 85<<8 | unix.IPPROTO_TCP}
				putService(t, n.o, abi.ScopeOutside, unix.IPPROTO_TCP, netip.AddrPortFrom(anywhere, port), f, abi.BackendHere, local)
			}
			reusesPort(t, out, netip.AddrPortFrom(here[six], 30085), netip.AddrPortFrom(here[six], 30086), local, netip.AddrPortFrom(here[six], 30085))
			closed := netip.AddrPortFrom(local.Addr(), 9)
			putService(t, n.o, abi.ScopeOutside, unix.IPPROTO_UDP, netip.AddrPortFrom(anywhere, 30082), abi.FrontendValue{Set: 82}, abi.BackendHere, closed)
			do(t, out, func() error {
				conn, err := net.Dial("udp", netip.AddrPortFrom(here[six], 30082).String())
				if err != nil {
					return err
				}
				defer conn.Close()
				if err := says(conn); !errors.Is(err, unix.ECONNREFUSED) {
					t.Errorf("nobody listens at the backend, and the client gets %v", err)
				}
				return nil
			})
			ranged := abi.FrontendValue{Set: 83, Flags: abi.FrontendRanges}
			putService(t, n.o, abi.ScopeOutside, unix.IPPROTO_TCP, netip.AddrPortFrom(anywhere, 30083), ranged, abi.BackendHere, local)
			if err := out.ExchangeTCP(netip.AddrPortFrom(here[six], 30083), 300*time.Millisecond); err == nil {
				t.Error("a client outside the ranges reached the service")
			}
			client := abi.SourceRange(83, netip.PrefixFrom(v.outside, v.outside.BitLen()))
			n.put(n.o.Maps()["source_ranges"], client, abi.SourceRangeValue{Allowed: 1})
			if err := out.ExchangeTCP(netip.AddrPortFrom(here[six], 30083), wait); err != nil {
				t.Errorf("a client within the range: %v", err)
			}
			if err := n.o.Maps()["source_ranges"].Delete(client); err != nil {
				t.Error(err)
			}
		})
	})
}
