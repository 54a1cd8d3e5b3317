package bpf

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// A tcpEnd is one socket of a connection.
type tcpEnd struct {
	*net.TCPConn
	ns *testns.NS
}

// repair runs fn while the socket is in repair mode. If it is closed in that mode, it sends nothing.
func (e tcpEnd) repair(t *testing.T, fn func(fd int) error) {
	t.Helper()
	raw, err := e.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	failed := raw.Control(func(fd uintptr) {
		err = errors.Join(unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_ON), fn(int(fd)))
	})
	if err := errors.Join(failed, err); err != nil {
		t.Fatal(err)
	}
}

// vanish closes the socket as a reboot does.
func (e tcpEnd) vanish(t *testing.T) {
	t.Helper()
	e.repair(t, func(int) error { return nil })
	e.Close()
}

// stray sends a segment of the connection past its socket. Its sequence number is off by offset.
func (e tcpEnd) stray(t *testing.T, flags uint8, offset int) {
	t.Helper()
	var next [2]int // to receive and to send
	e.repair(t, func(fd int) (err error) {
		for i := range next {
			err = errors.Join(err, unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR_QUEUE, i+1))
			number, failed := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUEUE_SEQ)
			next[i], err = number, errors.Join(err, failed)
		}
		return errors.Join(err, unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF_NO_WP))
	})
	from, to := netip.MustParseAddrPort(e.LocalAddr().String()), netip.MustParseAddrPort(e.RemoteAddr().String())
	f := frame{
		src: from.Addr(), dst: to.Addr(), proto: tcp, srcPort: from.Port(),
		dstPort: to.Port(), flags: flags, seq: uint32(next[1] + offset), acks: uint32(next[0]),
	}
	do(t, e.ns, func() error {
		c, err := net.DialIP("ip:6", &net.IPAddr{IP: f.src.AsSlice()}, &net.IPAddr{IP: f.dst.AsSlice()})
		if err != nil {
			return err
		}
		_, err = c.Write(f.l4())
		return errors.Join(err, c.Close())
	})
}

// tells fails unless the other end gets what e sends.
func (e tcpEnd) tells(t *testing.T, other tcpEnd, size int) {
	t.Helper()
	go func() { _, _ = e.Write(make([]byte, size)) }()
	err := other.SetReadDeadline(time.Now().Add(wait))
	if _, failed := io.ReadFull(other, make([]byte, size)); errors.Join(err, failed) != nil {
		t.Fatalf("from %s to %s: %v", e.LocalAddr(), e.RemoteAddr(), errors.Join(err, failed))
	}
}

// A tcpWay leads from a client to a server. All its rows have the server's port.
type tcpWay struct {
	*node
	client, server *testns.NS
	from, to       netip.AddrPort
	listener       *net.TCPListener
	// replace gives the service another backend, which then is the server. It is nil without a service.
	replace func()
}

func (w *tcpWay) listen(t *testing.T, at netip.AddrPort) {
	t.Helper()
	do(t, w.server, func() (err error) { w.listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at)); return err })
	l := w.listener
	t.Cleanup(func() { l.Close() })
}

func (w *tcpWay) connect(t *testing.T) (client, server tcpEnd) {
	t.Helper()
	client = tcpEnd{dialFrom(t, w.client, tcp, w.from, w.to).(*net.TCPConn), w.client}
	err := w.listener.SetDeadline(time.Now().Add(wait))
	conn, failed := w.listener.AcceptTCP()
	if err := errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return client, tcpEnd{conn, w.server}
}

// lasts waits until all entries and rows have the lifetime of an established connection, or none has.
func (w *tcpWay) lasts(t *testing.T, when string, want bool) {
	t.Helper()
	port := portBE(w.to.Port())
	testwait.Within(t, wait, when, func(context.Context) (err error) {
		var now unix.Timespec
		err = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
		var ends []uint32
		var ct abi.CTValue
		for _, k := range keys[abi.CT4Key](w.testbed, w.o.CT4) {
			if slices.Contains(k.PortBE[:], port) && w.o.CT4.Lookup(k, &ct) == nil {
				ends = append(ends, ct.ExpiresSeconds)
			}
		}
		for _, k := range keys[abi.CT6Key](w.testbed, w.o.CT6) {
			if slices.Contains(k.PortBE[:], port) && w.o.CT6.Lookup(k, &ct) == nil {
				ends = append(ends, ct.ExpiresSeconds)
			}
		}
		if len(ends) == 0 || slices.ContainsFunc(ends, func(end uint32) bool { return int64(end) > now.Sec+1000 != want }) {
			return fmt.Errorf("at %d, the rows last until %d", now.Sec, ends)
		}
		return err
	})
}

// tcpWays returns a function that runs a test for each way that has entries or rows, in both families. Replies have no rule.
func tcpWays(t *testing.T) func(name string, fn func(t *testing.T, w *tcpWay)) {
	n := newNode(t)
	out := n.serveOutside(t, 61000)
	n.masquerade(t)
	n.enforce(&n.a, abi.Ingress)
	for _, a := range []netip.Addr{there[false], there[true], here[false], here[true]} { // a backend lasts as long as its address
		n.put(n.o.IPCache, abi.IPCacheKey{Addr: abi.AddrFrom(a)}, abi.IPCacheValue{Peer: remoteIdentity})
	}
	port := uint16(2000)
	return func(name string, fn func(t *testing.T, w *tcpWay)) {
		t.Run(name, func(t *testing.T) {
			families(t, func(t *testing.T, v family) {
				six := v.host.Is6()
				for _, tt := range []struct {
					name              string
					client, server    *testns.NS
					from, at, backend netip.Addr
					scope             abi.ServiceScope
					flags             uint8
				}{
					{name: "containers", client: n.pods[0], server: n.pods[1], from: v.of(n.a), backend: v.of(n.b)},
					{name: "from outside", client: out, server: n.pods[1], from: v.outside, backend: v.of(n.b)},
					{name: "masquerade", client: n.pods[0], server: out, from: v.of(n.a), backend: v.outside},
					{"local backend", out, n.pods[1], v.outside, balancer[six], v.of(n.b), abi.ScopeOutside, abi.BackendHere},
					{"remote backend", out, out, v.outside, balancer[six], there[six], abi.ScopeOutside, 0},
					{"host as backend", out, n.ns, v.outside, balancer[six], here[six], abi.ScopeOutside, abi.BackendHere | abi.BackendHost},
					{"service", n.pods[0], n.pods[1], v.of(n.a), serviceOf(v), v.of(n.b), abi.ScopeInside, abi.BackendHere},
					{"own backend", n.pods[0], n.pods[0], v.of(n.a), serviceOf(v), v.of(n.a), abi.ScopeInside, abi.BackendHere},
				} {
					t.Run(tt.name, func(t *testing.T) {
						port += 2
						backend := netip.AddrPortFrom(tt.backend, port)
						w := &tcpWay{node: n, client: tt.client, server: tt.server, from: netip.AddrPortFrom(tt.from, port+10000), to: backend}
						w.listen(t, backend)
						if tt.at.IsValid() {
							w.to = n.serve(t, tt.scope, tcp, tt.at, port, tt.flags, backend)
							w.replace = func() { w.replaceBackend(t, tt.scope, tt.flags, backend) }
						}
						fn(t, w)
					})
				}
			})
		})
	}
}

// replaceBackend takes a backend out of the service, although its address stays in use.
func (w *tcpWay) replaceBackend(t *testing.T, scope abi.ServiceScope, flags uint8, old netip.AddrPort) {
	t.Helper()
	next := netip.AddrPortFrom(old.Addr(), old.Port()+1)
	w.listen(t, next)
	w.serve(t, scope, tcp, w.to.Addr(), w.to.Port(), flags, next)
	for _, k := range keys[abi.BackendKey](w.testbed, w.o.Maps()["backends"]) {
		if k.PortBE == portBE(old.Port()) {
			w.put(w.o.Maps()["backends"], k, abi.BackendValue{Tier: abi.TierKept, Flags: flags})
		}
	}
}

// masquerade gives the flows of pod a to the outside the node's address.
func (n *node) masquerade(t *testing.T) {
	t.Helper()
	uplinks, err := n.o.LoadUplinks(0, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(uplinks.Close)
	ranges, sources := uplinks.Masquerade()
	for _, a := range []netip.Addr{n.a.v4, n.a.v6} {
		n.put(ranges, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}, abi.MasqueradeFrom)
	}
	do(t, n.ns, func() error {
		l, err := netlink.LinkByName("uplink")
		if err != nil {
			return err
		}
		source := abi.UplinkSource{IPv4: abi.AddrFrom(here[false]), IPv6: abi.AddrFrom(here[true])}
		return errors.Join(sources.Put(uint32(l.Attrs().Index), source), uplinks.Attach(l.Attrs().Index))
	})
}

// What TCP ignores does not end a flow, and all that ends a connection does.
func TestWireStraySegments(t *testing.T) {
	each := tcpWays(t)
	for name, flags := range map[string][]uint8{
		"RST": {rst, rst | ack}, "FIN": {fin, fin | ack}, "SYN": {syn, syn | ack}, "all": {ack, fin | ack, syn, rst, syn},
	} {
		each(name, func(t *testing.T, w *tcpWay) {
			client, server := w.connect(t)
			w.lasts(t, "the handshake", true)
			if w.replace != nil {
				w.replace()
			}
			for _, offset := range []int{1 << 30, -100_000, 1 << 23} {
				for _, e := range []tcpEnd{client, server} {
					for _, f := range flags {
						e.stray(t, f, offset)
					}
				}
				w.lasts(t, "stray segments", true)
				server.tells(t, client, 100_000)
				client.tells(t, server, 1)
			}
			w.lasts(t, "more data", true)
			client.Close()
			server.Close()
			w.lasts(t, "the close", false)
		})
	}
	each("half closed", func(t *testing.T, w *tcpWay) {
		client, server := w.connect(t)
		if err := client.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if w.replace != nil {
			w.replace()
		}
		client.stray(t, syn, 1<<30)
		server.tells(t, client, 1)
		w.lasts(t, "a SYN", true)
		server.Close()
		w.lasts(t, "the close", false)
	})
	for i, name := range []string{"client", "server"} {
		each(name+" aborts", func(t *testing.T, w *tcpWay) {
			client, server := w.connect(t)
			e := []tcpEnd{client, server}
			e[i].tells(t, e[1-i], 300_000)
			if err := errors.Join(e[i].SetLinger(0), e[i].Close()); err != nil {
				t.Fatal(err)
			}
			w.lasts(t, "the RST", false)
		})
		each(name+" has no socket", func(t *testing.T, w *tcpWay) {
			client, server := w.connect(t)
			e := []tcpEnd{client, server}
			e[i].tells(t, e[1-i], 1)
			e[i].vanish(t)
			if _, err := e[1-i].Write([]byte{1}); err != nil {
				t.Fatal(err)
			}
			w.lasts(t, "the RST", false)
		})
	}
	each("client reboots", func(t *testing.T, w *tcpWay) {
		client, server := w.connect(t)
		client.tells(t, server, 1)
		client.vanish(t)
		if w.replace != nil {
			w.replace()
		}
		client, server = w.connect(t)
		server.tells(t, client, 1)
	})
	each("both reboot", func(t *testing.T, w *tcpWay) {
		client, server := w.connect(t)
		client.tells(t, server, 1)
		client.vanish(t)
		server.vanish(t)
		client, server = w.connect(t)
		client.stray(t, rst, 1<<30)
		w.lasts(t, "the next connection", true)
		client.vanish(t)
		server.vanish(t)
		w.listener.Close()
		do(t, w.client, func() error {
			_, err := (&net.Dialer{Timeout: wait, LocalAddr: net.TCPAddrFromAddrPort(w.from)}).Dial("tcp", w.to.String())
			if !errors.Is(err, unix.ECONNREFUSED) {
				return fmt.Errorf("nobody listens, and the client gets: %w", err)
			}
			return nil
		})
		w.lasts(t, "the RST to a SYN", false)
	})
}
