package bpf

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/features"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/system"
)

// serviceWorld is a network namespace whose sockets can use services.
type serviceWorld struct {
	t      *testing.T
	o      *Objects
	ns     *testns.NS
	cgroup *testns.Cgroup
	// control is for the sockets of dial. It may be nil.
	control func(network, address string, c syscall.RawConn) error
}

const wait = 20 * time.Second

var (
	service4, service6 = netip.MustParseAddr("10.96.0.1"), netip.MustParseAddr("fd96::1")
	nodeport           = uint16(30080)
)

func newServiceWorld(t *testing.T) *serviceWorld {
	t.Helper()
	w := &serviceWorld{t: t, o: load(t, smallSizes()), ns: newNS(t, "host")}
	var err error
	if w.cgroup, err = testns.NewCgroup(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.check(w.cgroup.Close()) })
	sockets, err := w.o.LoadSockets()
	if err != nil {
		t.Fatalf("%+v", err)
	}
	w.check(sockets.Attach(w.cgroup.Path()))
	w.check(sockets.Attach(w.cgroup.Path())) // a second call changes nothing
	sockets.Close()
	t.Cleanup(func() { w.check(w.o.DetachSockets()) })
	var netns uint64
	w.check(w.ns.Do(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			return err
		}
		netns, err = NetnsCookie()
		return err
	}))
	w.check(w.o.SetServiceConfig(abi.ServiceConfig{Netns: netns, Flags: abi.ServicesSockets, NodePortMin: 30000, NodePortMax: 32767}))
	return w
}

func (w *serviceWorld) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Error(err)
	}
}

func portBE(p uint16) [2]byte { return [2]byte{byte(p >> 8), byte(p)} }

// serve creates a frontend with backends for one protocol.
func (w *serviceWorld) serve(protocol uint8, set uint64, at netip.AddrPort, f abi.FrontendValue, backends ...netip.AddrPort) {
	w.t.Helper()
	f.Set = set
	putService(w.t, w.o, abi.ScopeInside, protocol, at, f, 0, backends...)
}

// putService writes all rows of a service with one address. flags are those of its
// backends.
func putService(t *testing.T, o *Objects, scope abi.ServiceScope, protocol uint8, at netip.AddrPort, f abi.FrontendValue, flags uint8, backends ...netip.AddrPort) {
	t.Helper()
	put := func(name string, key, value any) {
		t.Helper()
		if err := o.Maps()[name].Put(key, value); err != nil {
			t.Fatal(err)
		}
	}
	put("frontends", abi.FrontendKey{Addr: abi.AddrFrom(at.Addr()), PortBE: portBE(at.Port()), Protocol: protocol, Scope: scope}, f)
	for i, b := range backends {
		key := abi.BackendKey{Set: f.Set, Addr: abi.AddrFrom(b.Addr()), PortBE: portBE(b.Port()), Protocol: protocol}
		put("backends", key, abi.BackendValue{Flags: flags})
		put("slots", abi.SlotKey{Set: f.Set, Index: uint32(i)}, abi.SlotValue{Addr: key.Addr, PortBE: key.PortBE, Flags: flags})
	}
	put("sets", f.Set, abi.SetValue{Count: uint32(len(backends))})
}

// dial opens a connection from inside the cgroup and the namespace.
func (w *serviceWorld) dial(network, to string) (conn net.Conn, err error) {
	err = w.cgroup.Do(func() error {
		return w.ns.Do(func() error {
			conn, err = (&net.Dialer{Timeout: wait, Control: w.control}).Dial(network, to)
			return err
		})
	})
	return conn, err
}

// says sends a word to an echo server and checks the answer.
func says(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(wait)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("varve")); err != nil {
		return err
	}
	got := make([]byte, 5)
	if _, err := io.ReadFull(conn, got); err != nil {
		return err
	}
	if string(got) != "varve" {
		return errors.New("the answer is " + string(got))
	}
	return nil
}

func TestSocketsConnectToBackends(t *testing.T) {
	w := newServiceWorld(t)
	for _, c := range []struct {
		name, network   string
		listen, service netip.Addr
		to              string // as the client writes it
	}{
		{"tcp4", "tcp4", netip.MustParseAddr("127.0.0.1"), service4, ""},
		{"tcp6", "tcp6", netip.IPv6Loopback(), service6, ""},
		{"udp4", "udp4", netip.MustParseAddr("127.0.0.1"), service4, ""},
		{"udp6", "udp6", netip.IPv6Loopback(), service6, ""},
		{"node port", "tcp4", netip.MustParseAddr("127.0.0.1"), netip.IPv4Unspecified(), "127.0.0.1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			protocol, echo, port := uint8(unix.IPPROTO_TCP), w.ns.EchoTCP, uint16(80)
			if c.network[:3] == "udp" {
				protocol, echo = unix.IPPROTO_UDP, w.ns.EchoUDP
			}
			if c.to == "" {
				c.to = c.service.String()
			} else {
				port = nodeport
			}
			server, err := echo(netip.AddrPortFrom(c.listen, 0))
			if err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			w.serve(protocol, 7, netip.AddrPortFrom(c.service, port), abi.FrontendValue{}, server.Addr())
			to := netip.AddrPortFrom(netip.MustParseAddr(c.to), port).String()
			conn, err := w.dial(c.network, to)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if err := says(conn); err != nil {
				t.Error(err)
			}
			if got := conn.RemoteAddr().String(); got != to {
				t.Errorf("the process sees the peer %s, want %s", got, to)
			}
		})
	}
}

// TestUnconnectedSocketsHearFromTheService: a socket that sends datagrams to a service gets
// answers from the service's address. It keeps the same backend as long as that exists.
func TestUnconnectedSocketsHearFromTheService(t *testing.T) {
	w := newServiceWorld(t)
	var servers []netip.AddrPort
	for range 3 {
		s, err := w.ns.EchoUDP(netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), 0))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		servers = append(servers, s.Addr())
	}
	to := netip.AddrPortFrom(service4, 53)
	w.serve(unix.IPPROTO_UDP, 7, to, abi.FrontendValue{}, servers...)
	w.check(w.cgroup.Do(func() error {
		return w.ns.Do(func() error {
			conn, err := net.ListenUDP("udp4", nil)
			if err != nil {
				return err
			}
			defer conn.Close()
			w.check(conn.SetDeadline(time.Now().Add(wait)))
			buf := make([]byte, 16)
			for range 5 {
				if _, err := conn.WriteToUDPAddrPort([]byte("varve"), to); err != nil {
					return err
				}
				if _, from, err := conn.ReadFromUDPAddrPort(buf); err != nil || from != to {
					return fmt.Errorf("the answer comes from %s, want %s: %w", from, to, err)
				}
			}
			return nil
		})
	}))
}

func TestServicesWithoutBackendsRefuse(t *testing.T) {
	w := newServiceWorld(t)
	w.serve(unix.IPPROTO_TCP, 7, netip.AddrPortFrom(service4, 80), abi.FrontendValue{})
	w.serve(unix.IPPROTO_TCP, 8, netip.AddrPortFrom(service4, 81), abi.FrontendValue{Flags: abi.FrontendElsewhere})
	for port, want := range map[uint16]error{80: unix.ECONNREFUSED, 81: unix.EHOSTUNREACH} {
		conn, err := w.dial("tcp4", netip.AddrPortFrom(service4, port).String())
		if !errors.Is(err, want) {
			t.Errorf("port %d: %v, want %v", port, err, want)
		}
		if err == nil {
			w.check(conn.Close())
		}
	}
}

// The agent reaches the API server through kube-proxy's rules, whatever varve's row says.
func TestAMarkedSocketIsNotTranslated(t *testing.T) {
	w := newServiceWorld(t)
	server, err := w.ns.EchoTCP(netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	w.serve(unix.IPPROTO_TCP, 7, server.Addr(), abi.FrontendValue{})
	refusal := unix.ECONNREFUSED
	if features.HaveProgramHelper(ebpf.CGroupSockAddr, asm.FnSetRetval) != nil {
		refusal = unix.EPERM
	}
	for mark, want := range map[int]error{0: refusal, apiroute.MarkUntranslated: nil} {
		w.control = func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { w.check(system.SetMark(int(fd), mark)) })
		}
		conn, err := w.dial("tcp4", server.Addr().String())
		if !errors.Is(err, want) {
			t.Errorf("mark %#x: %v, want %v", mark, err, want)
		}
		if err == nil {
			w.check(conn.Close())
		}
	}
}

// TestAffinityKeepsABackend: a client keeps its backend until that one accepts no new
// clients.
func TestAffinityKeepsABackend(t *testing.T) {
	w := newServiceWorld(t)
	var servers []netip.AddrPort
	for range 4 {
		s, err := w.ns.EchoTCP(netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), 0))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		servers = append(servers, s.Addr())
	}
	w.serve(unix.IPPROTO_TCP, 7, netip.AddrPortFrom(service4, 80), abi.FrontendValue{AffinitySeconds: 1000}, servers...)
	backend := func() (v abi.AffinityValue) {
		t.Helper()
		conn, err := w.dial("tcp4", netip.AddrPortFrom(service4, 80).String())
		if err != nil {
			t.Fatal(err)
		}
		w.check(says(conn))
		w.check(conn.Close())
		var k abi.AffinityKey
		rows := w.o.Maps()["affinity"].Iterate()
		if !rows.Next(&k, &v) || k.Set != 7 {
			t.Fatalf("the client has no backend: %v", rows.Err())
		}
		v.Used = 0
		return v
	}
	had := backend()
	for range 10 {
		if now := backend(); now != had {
			t.Fatalf("the client went from %v to %v", had, now)
		}
	}
	key := abi.BackendKey{Set: 7, Addr: had.Addr, PortBE: had.PortBE, Protocol: unix.IPPROTO_TCP}
	w.check(w.o.Maps()["backends"].Put(key, abi.BackendValue{Tier: abi.TierKept}))
	for i, s := range servers { // like the dataplane: the last slot moves here
		if portBE(s.Port()) == had.PortBE {
			last := servers[len(servers)-1]
			w.check(w.o.Maps()["slots"].Put(abi.SlotKey{Set: 7, Index: uint32(i)}, abi.SlotValue{Addr: abi.AddrFrom(last.Addr()), PortBE: portBE(last.Port())}))
			w.check(w.o.Maps()["sets"].Put(uint64(7), abi.SetValue{Count: uint32(len(servers) - 1)}))
		}
	}
	if now := backend(); now == had {
		t.Errorf("the client still gets %v, which accepts no new connections", had)
	}
}
