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

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// l7 sets rows for one direction of a pod that send connections to the proxy for requests.
func (w *testbed) l7(p *pod, direction abi.Direction, rows ...row) {
	w.t.Helper()
	w.enforce(p, direction, rows...)
	ref := &p.value.Egress
	if direction == abi.Ingress {
		ref = &p.value.Ingress
	}
	var key abi.PolicyKey
	var value abi.PolicyValue
	it := w.o.Policy.Iterate()
	var found []abi.PolicyKey
	for it.Next(&key, &value) {
		if key.Table == ref.Table {
			found = append(found, key)
		}
	}
	for i, key := range found {
		w.put(w.o.Policy, key, abi.PolicyValue{Row: uint64(200 + i), Verdict: abi.VerdictAllow, Flags: abi.PolicyL7})
	}
	ref.Flags |= abi.PolicyRequests
	w.put(w.o.Endpoints, abi.EndpointKey{Ifindex: p.ifindex}, p.value)
}

// startL7 starts a relay for requests, and makes the proxy map and the host's network stack
// use it.
func startL7(t *testing.T, n *node) *relay {
	t.Helper()
	r := &relay{t: t, n: n}
	do(t, n.ns, func() error {
		var port int
		var sockets [2]syscall.Conn
		for i, at := range []string{"0.0.0.0", "[::]"} {
			config := net.ListenConfig{Control: transparent}
			config.SetMultipathTCP(false)
			l, err := config.Listen(t.Context(), fmt.Sprint("tcp", 4+2*i), fmt.Sprint(at, ":", port))
			if err != nil {
				return err
			}
			port = l.Addr().(*net.TCPAddr).Port
			sockets[i] = l.(*net.TCPListener)
			r.closers = append(r.closers, l)
			r.wg.Go(func() { r.serveTCP(l) })
		}
		found, err := n.o.AttachListeners(sockets[0], sockets[1], sockets[0], sockets[1], sockets[0], sockets[1])
		if err != nil {
			return err
		}
		r.closers = append(r.closers, found)
		return n.o.Proxy.Put(uint32(0), abi.Proxy{L7PortBE: [2]byte{byte(port >> 8), byte(port)}})
	})
	t.Cleanup(r.stop)
	return r
}

// TestWireL7 opens connections that use the proxy for requests, because of the policy of
// one side or of both. They go from a container, the host and outside to a container, the
// host and outside.
func TestWireL7(t *testing.T) {
	n := newNode(t)
	n.route(t)
	out := n.outside(t)
	classes := []uint64{abi.ClassPod, uint64(abi.IdentityHost), uint64(abi.IdentityWorldIPv4), uint64(abi.IdentityWorldIPv6)}
	var web []row
	for _, class := range classes {
		web = append(web, allow(class, 6, 80))
	}
	n.l7(&n.b, abi.Ingress, web...)
	r := startL7(t, n)
	exchange := func(t *testing.T, from *testns.NS, to netip.Addr) {
		t.Helper()
		for range 3 {
			before := r.asked.Load()
			if err := from.ExchangeTCP(netip.AddrPortFrom(to, 80), patience); err != nil {
				t.Fatalf("%v; %v", err, n.counters())
			}
			if got := r.asked.Load() - before; got != 1 {
				t.Errorf("the proxy saw %d connections, want 1", got)
			}
		}
	}
	for _, addr := range []netip.Addr{n.b.v4, n.b.v6} {
		echoAt(t, n.pods[1], netip.AddrPortFrom(addr, 80))
		for name, from := range map[string]*testns.NS{"container": n.pods[0], "host": n.ns, "outside": out} {
			t.Run(fmt.Sprintf("%s to container %s", name, addr), func(t *testing.T) { exchange(t, from, addr) })
		}
	}
	n.l7(&n.a, abi.Egress, web...)
	for where, server := range map[*testns.NS][]netip.Addr{n.pods[1]: {n.b.v4, n.b.v6}, n.ns: {host4, host6}, out: {outside4, outside6}} {
		for _, addr := range server {
			if where != n.pods[1] {
				echoAt(t, where, netip.AddrPortFrom(addr, 80))
			}
			t.Run(fmt.Sprintf("container to %s", addr), func(t *testing.T) { exchange(t, n.pods[0], addr) })
		}
	}
}

// A client can use a source port again after the proxy has closed the connection, although
// the proxy's socket is in TIME_WAIT for a minute.
func TestWireL7PortUsedAgain(t *testing.T) {
	n := newNode(t)
	n.route(t)
	out := n.outside(t)
	n.l7(&n.a, abi.Egress, allow(abi.ClassPod, 6, 80), allow(uint64(abi.IdentityWorldIPv4), 6, 80))
	startL7(t, n)
	for _, server := range []struct {
		ns   *testns.NS
		addr netip.Addr
	}{{n.pods[1], n.b.v4}, {n.pods[1], n.b.v6}, {out, outside4}} {
		at := netip.AddrPortFrom(server.addr, 80)
		var l net.Listener
		do(t, server.ns, func() (err error) {
			l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", at.String())
			return err
		})
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				_ = c.Close()
			}
		}()
		d := net.Dialer{Timeout: 30 * time.Second, Control: func(_, _ string, c syscall.RawConn) error {
			var err error
			cerr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
			return errors.Join(cerr, err)
		}}
		for range 3 {
			do(t, n.pods[0], func() error {
				c, err := d.DialContext(t.Context(), "tcp", at.String())
				if err != nil {
					return fmt.Errorf("%w; %v", err, n.counters())
				}
				defer c.Close()
				d.LocalAddr = c.LocalAddr()
				return errors.Join(c.SetDeadline(time.Now().Add(patience)), readToEnd(c))
			})
		}
		_ = l.Close()
	}
}

func readToEnd(c net.Conn) error {
	_, err := io.Copy(io.Discard, c)
	return err
}
