package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestDirectServerReturn(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(*testcluster.Machine) []string{
		"tunnel": everywhere(dsr),
		"native": everywhere(dsr, native, "--enable-bpf-masquerade"),
		"IPv6 between the nodes": func(m *testcluster.Machine) []string {
			return []string{dsr, "--node-ip", lanAddrs(m)[1].String()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newSite(newTestCluster(t), flags).returnsDirectly(50)
		})
	}
}

// Policy and the proxy know the client.
func TestDirectServerReturnWithRules(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere(dsr, native))
	n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
	s.backend(n2, "b2")
	s.publish("")
	s.sees("without rules", true, true, whoPort, siteAddrs...)
	s.sendsMuch("without rules", 80, siteAddrs...)

	answers := func(path, want string) {
		t.Helper()
		for i, a := range siteAddrs {
			s.Eventually(path+" at "+a.String(), func(ctx context.Context) error {
				got, err := s.get(ctx, netip.AddrPortFrom(a, whoPort), path)
				echoesClient := want == "" && got == siteClient[i].String()
				if err == nil && got != want && !echoesClient {
					err = fmt.Errorf("the answer is %q", got)
				}
				return err
			})
		}
	}
	const rule = `{"endpointSelector": {}, "ingress": [{"fromCIDR": [%s], ` +
		`"toPorts": [{"ports": [{"port": "8080", "protocol": "TCP"}], "rules": {"http": [{"path": "/open"}]}}]}]}`
	s.policy(n1, "web", fmt.Sprintf(rule, `"198.51.100.2/32", "2001:db8:c::2/128"`))
	answers("/closed", "403 Forbidden")
	answers("/open", "")
	s.policy(n1, "web", `{"endpointSelector": {}, "ingress": [{"fromEntities": ["cluster"]}, {"fromCIDR": ["198.51.100.3/32"]}]}`)
	s.equal()
	for _, a := range siteAddrs {
		at := netip.AddrPortFrom(a, 80)
		if s.client.ExchangeTCP(at, silence) == nil || s.client.ExchangeUDP(at, silence) == nil {
			t.Errorf("the client reaches %s, although no rule allows it", at)
		}
	}

	s.Echo(n3.NS, 80, lanAddrs(n3)...)
	s.tellWho(n3.NS, lanAddrs(n3)...)
	s.Varve(n1, "service", "delete", "site")
	s.publish("", lanAddrs(n3)...)
	s.sees("a node is the backend", true, true, whoPort, siteAddrs...)
	s.sendsMuch("a node is the backend", 80, siteAddrs...)
	conns := s.connect(2)
	s.enterAt(n2)
	s.goOn("a node is the backend", conns)
}

// Connections go on while the nodes change their mode, and while backends and the entry node change. Those that no
// node knows get a reset.
func TestDirectServerReturnChanges(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere())
	n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
	restart := func(m *testcluster.Machine, flags ...string) {
		t.Helper()
		m.Agent.Stop()
		s.Start(m, append(flags, byPackets)...)
		s.equal()
	}
	s.backend(n2, "b0")
	s.publish("")
	s.sees("by default", false, false, whoPort, siteAddrs...)
	conns := s.connect(2)
	s.publish("service.cilium.io/forwarding-mode: dsr")
	s.sees("with the annotation", true, true, whoPort, siteAddrs...)
	conns = append(conns, s.connect(2)...)
	s.publish("")
	restart(n1, "--bpf-lb-mode=hybrid")
	s.sees("hybrid", true, false, whoPort, siteAddrs...)
	s.publish("service.cilium.io/forwarding-mode: snat")
	s.sees("hybrid, with the annotation", false, false, whoPort, siteAddrs...)
	s.goOn("after changes of the mode", conns)

	s.publish("")
	restart(n3, dsr)
	for i := range 3 {
		s.backend(n2, fmt.Sprint("b", i+1))
	}
	s.equal()
	conns = s.connect(100)
	s.backend(n1, "b4")
	s.equal()
	s.goOn("with one more backend", conns)
	s.enterAt(n3)
	s.goOn("at a node whose Maglev table gives other backends", conns)

	for i := range 4 {
		s.Varve(n2, "endpoint", "delete", fmt.Sprint("b", i))
	}
	s.backend(n2, "b5")
	s.equal()
	restart(n2, dsr)
	s.enterAt(n2)
	for _, c := range conns[:4] {
		if err := testns.RoundTrip(c, "gone", patience); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("a connection to a deleted backend: %v, want a reset", err)
		}
	}

	s.enterAt(n1)
	s.Varve(n1, "endpoint", "delete", "b4")
	restart(n2, "--kube-proxy-replacement=false")
	s.sees("the backends' node takes no part", false, false, whoPort, siteAddrs...)
}

// A node that has not seen a connection finds it, although its backend gets no new ones: for an ICMP error, and after
// its own row has expired. One port may go to two services, and replies may come in fragments.
func TestDirectServerReturnFindsBackends(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere(dsr, "--bpf-ct-timeout-regular-tcp-syn=3s"))
	n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
	old := s.backend(n2, "old")
	s.publish("", old.addrs...)
	s.sees("at first", true, true, whoPort, siteAddrs...)
	for i, a := range siteAddrs {
		s.IP(n2.NS, fmt.Sprintf("route add %s via %s mtu lock 1300", siteClient[i], lanAddrs(s.router)[i]))
		second := lanAddrs(n1)[i].Next().Next().Next().Next() // it differs from the first one only in its last byte
		s.IP(n1.NS, fmt.Sprintf("address add %s dev eth0", second))
		var conn *net.UDPConn
		s.Must(s.client.Do(func() (err error) { conn, err = net.ListenUDP("udp", nil); return err }))
		defer conn.Close()
		for _, to := range []netip.AddrPort{
			netip.AddrPortFrom(a, 80), netip.AddrPortFrom(lanAddrs(n1)[i], 30080), netip.AddrPortFrom(second, 30080),
		} {
			s.Eventually("a long datagram to "+to.String(), func(context.Context) error {
				buf := make([]byte, 4000)
				_, err := conn.WriteToUDPAddrPort(buf, to)
				if err = errors.Join(err, conn.SetReadDeadline(time.Now().Add(2*time.Second))); err != nil {
					return err
				}
				n, from, err := conn.ReadFromUDPAddrPort(buf)
				if err == nil && (n != len(buf) || from.Addr().Unmap() != to.Addr()) {
					err = fmt.Errorf("%d bytes from %s", n, from)
				}
				return err
			})
		}
		s.IP(n2.NS, fmt.Sprint("route delete ", siteClient[i]))
	}
	s.IP(old.NS, "-4 route flush cache", "-6 route flush cache")

	var late net.Listener
	s.Must(old.Do(func() (err error) { late, err = net.ListenTCP("tcp", &net.TCPAddr{Port: 81}); return err }))
	defer late.Close()
	conns := s.connect(1)
	half, err := s.client.DialTCP(t.Context(), netip.AddrPortFrom(siteAddrs[0], 81))
	s.Must(err)
	defer half.Close()
	server, err := late.Accept()
	err = errors.Join(err, half.(*net.TCPConn).CloseWrite())
	s.Must(err)
	defer server.Close()
	s.terminating = old.addrs
	s.publish("", s.run(n1, "new").addrs...)
	s.Eventually("the row of the half-closed connection expires", func(ctx context.Context) error {
		rows, err := n1.Varve(ctx, "bpf", "nat", "list")
		if err == nil && strings.Contains(rows, half.LocalAddr().String()) {
			err = errors.New("it is still there")
		}
		return err
	})
	go func() { _, _ = server.Write(make([]byte, 1<<20)); _ = server.Close() }()
	if n, err := io.Copy(io.Discard, deadlined(t, half)); n != 1<<20 || err != nil {
		t.Errorf("a half-closed connection got %d bytes: %v", n, err)
	}

	s.narrowWayBack(n3)
	s.goOn(strings.Repeat("long", 2000), conns)
}

func deadlined(t *testing.T, c net.Conn) net.Conn {
	t.Helper()
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	return c
}
