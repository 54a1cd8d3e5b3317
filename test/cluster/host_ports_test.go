package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
)

// The containers of these tests listen on namePort, and publish it as publishedPort.
const namePort, publishedPort = 70, 40070

// published connects a container that answers each connection and datagram with its name and the client's address.
func (e *edge) published(m *testcluster.Machine, name string, ports ...string) *container {
	e.Helper()
	c := e.run(m, name, "--publish", strings.Join(ports, ","))
	reply := func(from net.Addr) []byte {
		return fmt.Append(nil, name, " ", netip.MustParseAddrPort(from.String()).Addr().Unmap())
	}
	l := e.Listen(c.NS, "tcp", fmt.Sprint(":", namePort))
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				for _, err := conn.Read(make([]byte, 1)); err == nil; _, err = conn.Read(make([]byte, 1)) {
					_, _ = conn.Write(reply(conn.RemoteAddr())) // the client notices if it is missing
				}
			}()
		}
	}()
	udp := e.listenUDP(c.NS, namePort)
	go func() {
		for _, from, err := udp.ReadFrom(make([]byte, 1)); err == nil; _, from, err = udp.ReadFrom(make([]byte, 1)) {
			_, _ = udp.WriteTo(reply(from), from)
		}
	}()
	return c
}

func (e *edge) listenUDP(ns *testns.NS, port int) (conn *net.UDPConn) {
	e.Helper()
	e.Must(ns.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", &net.UDPAddr{Port: port})
		return err
	}))
	e.Cleanup(func() { _ = conn.Close() })
	return conn
}

// wantReply returns an error unless the reply on a connection to a published container begins with a text.
func wantReply(conn net.Conn, want string) error {
	_, err := conn.Write([]byte("x"))
	if err := errors.Join(err, conn.SetReadDeadline(time.Now().Add(time.Second))); err != nil {
		return err
	}
	got := make([]byte, 100)
	n, err := conn.Read(got)
	if err == nil && !strings.HasPrefix(string(got[:n]), want) {
		err = fmt.Errorf("the reply is %q, want %q", got[:n], want)
	}
	return err
}

// leadsTo waits until TCP and UDP to publishedPort reach a container. It must see the addresses in seen, if there are any.
func (e *edge) leadsTo(name string, from *testns.NS, addrs, seen []netip.Addr) {
	e.Helper()
	for i, addr := range addrs {
		want := name + " "
		if seen != nil {
			want += seen[i].String()
		}
		for _, dial := range []func(context.Context, netip.AddrPort) (net.Conn, error){from.DialTCP, from.DialUDP} {
			e.Eventually(fmt.Sprintf("%s reaches %s at %s", from.Name(), name, addr), func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
				defer cancel()
				conn, err := dial(ctx, netip.AddrPortFrom(addr, publishedPort))
				if err != nil {
					return err
				}
				defer conn.Close()
				return wantReply(conn, want)
			})
		}
	}
}

func TestHostPortsWithoutPortmap(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"tunnel": nil, "native": {native, "--enable-bpf-masquerade"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEdge(t, append(args, byPackets)...)
			if args != nil {
				e.routes(e.n1, e.n2, true)
				e.routes(e.n2, e.n1, true)
			}
			both := []string{"40070:70", "40070:70/udp"}
			one := e.published(e.n1, "one", both...)
			e.published(e.n2, "two", both...)
			e.Prints(e.n1, "endpoint get one", "40070:70/tcp, 40070:70/udp")
			e.Prints(e.n1, "bpf lb list", "192.0.2.1:40070/tcp (host port)")
			e.Prints(e.n1, "status -o wide", "2 served")

			e.leadsTo("one", e.far, n1Addrs, farAddrs)
			e.leadsTo("two", e.far, n2Addrs, farAddrs)
			e.leadsTo("one", e.near.NS, n1Addrs, e.near.addrs)
			e.leadsTo("one", e.other.NS, n1Addrs, e.other.addrs)
			e.leadsTo("one", e.n2.NS, n1Addrs, n2Addrs)
			e.leadsTo("one", one.NS, n1Addrs, nil)

			e.ownFlowKeepsItsReplies()
			e.policyJudgesRealClient()
			e.newestEndpointWins(both)
		})
	}
}

// ownFlowKeepsItsReplies sends from the number of a host port, which the kernel may give to any socket.
func (e *edge) ownFlowKeepsItsReplies() {
	e.Echo(e.far, echoPort, farAddrs...)
	conn := e.listenUDP(e.n1.NS, publishedPort)
	defer conn.Close()
	for _, addr := range farAddrs {
		e.Eventually("a reply to the node", func(context.Context) error {
			_, err := conn.WriteToUDPAddrPort([]byte("x"), netip.AddrPortFrom(addr, echoPort))
			if err = errors.Join(err, conn.SetReadDeadline(time.Now().Add(time.Second))); err == nil {
				_, err = conn.Read(make([]byte, 100))
			}
			return err
		})
	}
}

func (e *edge) policyJudgesRealClient() {
	allow := func(peer string) {
		e.policy(e.n1, "one", `{"endpointSelector": {"matchLabels": {"app": "one"}}, "ingress": [{`+peer+
			`, "toPorts": [{"ports": [{"port": "70", "protocol": "ANY"}]}]}]}`)
	}
	denied := func(name string, from *testns.NS, addrs []netip.Addr) {
		e.Helper()
		e.each("denied", []way{{name, from, addrs, 0}}, publishedPort, func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
			ctx, cancel := context.WithTimeout(ctx, silence)
			defer cancel()
			conn, err := from.DialTCP(ctx, to)
			if err != nil {
				return nil //nolint:nilerr // the connection must fail
			}
			return errors.Join(errors.New("the client gets a connection"), conn.Close())
		})
	}
	allow(`"fromEndpoints": [{"matchLabels": {"app": "other"}}]`)
	denied("outside", e.far, n1Addrs)
	denied("a container here", e.near.NS, n1Addrs)
	denied("another node", e.n2.NS, n1Addrs)
	e.leadsTo("one", e.other.NS, n1Addrs, e.other.addrs)
	e.Prints(e.n1, "audit why --from other --to 192.0.2.1 --port 40070", "is a host port, and leads to port 70/TCP of default/one")
	e.says("observe --verdict DROPPED", farAddrs[0].String(), "default/one", ":70 TCP")

	allow(farRanges)
	denied("a container elsewhere", e.other.NS, n1Addrs)
	e.leadsTo("one", e.far, n1Addrs, farAddrs)

	// n2 does not translate further addresses of n1, and masquerades its container. That must not make it a node.
	local := parseAddrs("198.18.0.1", "192.0.2.77")
	e.IP(e.n1.NS, "address add 192.0.2.77/24 dev eth0")
	e.IP(e.n1.NS, "address add 198.18.0.1/32 dev lo")
	e.IP(e.n2.NS, "route add 198.18.0.1 via 192.0.2.1")
	allow(`"fromEntities": ["cluster"]`)
	e.leadsTo("one", e.other.NS, local, nil)
	allow(`"fromEntities": ["remote-node"]`)
	denied("outside", e.far, n1Addrs)
	e.leadsTo("one", e.n2.NS, n1Addrs, n2Addrs)
	denied("a container elsewhere", e.other.NS, append(local, n1Addrs...))
	allow(`"fromEntities": ["all"]`)
}

func (e *edge) newestEndpointWins(ports []string) {
	at := netip.AddrPortFrom(n1Addrs[0], publishedPort)
	e.leadsTo("one", e.far, n1Addrs, farAddrs)
	tcp, err := e.far.DialTCP(e.Context(), at)
	e.Must(err)
	defer tcp.Close()
	udp, err := e.far.DialUDP(e.Context(), at)
	e.Must(err)
	defer udp.Close()
	flowsReach := func(overTCP, overUDP string) {
		e.Helper()
		e.Eventually("the open flows", func(context.Context) error { return errors.Join(wantReply(tcp, overTCP), wantReply(udp, overUDP)) })
	}
	flowsReach("one", "one")

	e.published(e.n1, "next", ports...)
	e.leadsTo("next", e.far, n1Addrs, farAddrs)
	e.leadsTo("next", e.other.NS, n1Addrs, e.other.addrs)
	flowsReach("one", "next")
	e.Prints(e.n1, "status -o wide", "which the newer endpoint default/next has")
	e.Varve(e.n1, "endpoint", "delete", "next")
	flowsReach("one", "one")

	e.published(e.n1, "thief", "30080:70")
	e.Prints(e.n1, "status -o wide", "which service default/web has")
	e.each("the node port", e.fromOutside()[:1], echoPort, answers)
}

// Clients of statsd connect their socket once, and never again.
func TestConnectedSocketFollowsAHostPort(t *testing.T) {
	t.Parallel()
	e := &edge{testCluster: newTestCluster(t)}
	e.n1 = e.machine("n1")
	cgroup := e.NewCgroup()
	e.Start(e.n1, "--cgroup-root", cgroup.Path())
	client := e.run(e.n1, "client")
	e.published(e.n1, "one", "40070:70/udp")
	at := netip.AddrPortFrom(n1Addrs[0], publishedPort)
	dial := func(from *testns.NS) (conn net.Conn) {
		e.Must(cgroup.Do(func() (err error) {
			conn, err = from.DialUDP(e.Context(), at)
			return err
		}))
		return conn
	}
	e.Eventually("the node's sockets have the host port", func(context.Context) error {
		conn := dial(e.n1.NS)
		defer conn.Close()
		return wantReply(conn, "one ")
	})
	conn := dial(client.NS)
	defer conn.Close()
	e.Must(wantReply(conn, "one "))

	e.Varve(e.n1, "endpoint", "delete", "one")
	e.published(e.n1, "next", "40070:70/udp")
	e.Eventually("the socket reaches the successor", func(context.Context) error { return wantReply(conn, "next ") })
}

// Some datagrams arrive while the port changes between a process of the node and a pod.
func TestBusyFlowsFollowAHostPort(t *testing.T) {
	t.Parallel()
	e := newEdge(t, byPackets)
	own := e.listenUDP(e.n1.NS, publishedPort)
	var silent atomic.Bool
	go func() {
		for _, from, err := own.ReadFrom(make([]byte, 1)); err == nil; _, from, err = own.ReadFrom(make([]byte, 1)) {
			if !silent.Load() {
				_, _ = own.WriteTo([]byte("node "), from)
			}
		}
	}()
	var last [4]atomic.Pointer[string]
	for i := range last {
		conn, err := e.far.DialUDP(t.Context(), netip.AddrPortFrom(n1Addrs[0], publishedPort))
		e.Must(err)
		t.Cleanup(func() { _ = conn.Close() })
		last[i].Store(new(""))
		go func() {
			for range timing.Every(t.Context(), 2*time.Millisecond) {
				_, _ = conn.Write([]byte("x")) // a change may refuse some
			}
		}()
		go func() {
			for reply := make([]byte, 100); t.Context().Err() == nil; {
				if n, err := conn.Read(reply); err == nil {
					last[i].Store(new(string(reply[:n])))
				}
			}
		}()
	}
	reach := func(name string) {
		for i := range last {
			e.Eventually("a reply of "+name, func(context.Context) error {
				if got := *last[i].Load(); !strings.HasPrefix(got, name+" ") {
					return fmt.Errorf("flow %d has last got %q", i, got)
				}
				return nil
			})
		}
	}
	for _, name := range []string{"one", "two", "three"} {
		reach("node")
		silent.Store(true) // as with Linux, a late reply would make the flow the node's own
		e.published(e.n1, name, "40070:70/udp")
		reach(name)
		silent.Store(false)
		e.Varve(e.n1, "endpoint", "delete", name)
	}
}
