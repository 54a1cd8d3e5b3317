package hosts

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const echoNodePort = `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, ipFamilyPolicy: RequireDualStack,
	selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}}`

// The machine outside has agreed on the larger MSS, and never learns of a smaller MTU.
func TestOpenConnectionsSurviveALowerMTU(t *testing.T) {
	t.Parallel()
	for _, masquerade := range []string{"--enable-bpf-masquerade=false", "--enable-bpf-masquerade=true"} {
		t.Run(masquerade, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			n1, n2, outside := s.AddMachine("n1"), s.AddMachine("n2"), s.AddMachine("outside")
			node6, outside6 := netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::99")
			s.IP(n1.NS, "address add 2001:db8::1/64 dev eth0 nodad")
			s.IP(outside.NS, "address add 2001:db8::99/64 dev eth0 nodad")
			s.Exec(outside.NS, "nft", "table inet firewall { chain input { type filter hook input priority 0; "+
				"icmp type destination-unreachable drop; icmpv6 type packet-too-big drop; }; }")
			s.EchoTCP(outside.NS, 80, outside.Addr, outside6)
			s.Start(n1, masquerade)
			web := s.Connect(n1, "web", "web")
			s.EchoTCP(web.NS, 80, web.Addrs()...)
			s.Apply(n1, "service", echoNodePort)
			s.sendsUpTo(web, 1500)
			open := []net.Conn{
				s.keepOpen(web.NS, outside.Addr, 80), s.keepOpen(web.NS, outside6, 80),
				s.keepOpen(outside.NS, n1.Addr, 30080), s.keepOpen(outside.NS, node6, 30080),
			}

			s.Start(n2, s.Invitation(n1, "--worker")...)
			s.sendsUpTo(web, 1430) // the tunnel may run over IPv6
			s.wantLongEchoes("after a node has joined", open)

			n1.Agent.Kill()
			s.Start(n1, masquerade, "--mtu=1300")
			s.sendsUpTo(web, 1300)
			s.wantLongEchoes("after a start with a lower --mtu", open)

			late := s.Connect(n1, "late", "late")
			if link := s.IP(late.NS, "link show eth0"); !strings.Contains(link, " mtu 1300 ") {
				t.Errorf("a new container has the interface %s, want MTU 1300", link)
			}
		})
	}
}

func (s *site) sendsUpTo(c *testcluster.Container, mtu int) {
	s.Helper()
	for _, addr := range c.Addrs() {
		s.hasMTU(sitePod{c.NS, addr}, mtu)
	}
}

func (s *site) keepOpen(from *testns.NS, to netip.Addr, port uint16) (conn net.Conn) {
	s.Helper()
	s.Eventually(fmt.Sprint("a connection to ", to), func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		conn, err = from.DialTCP(ctx, netip.AddrPortFrom(to, port))
		return err
	})
	s.Cleanup(func() { _ = conn.Close() }) // the test has ended
	return conn
}

// wantLongEchoes sends many full segments in both directions of each connection.
func (s *site) wantLongEchoes(when string, conns []net.Conn) {
	s.Helper()
	for _, conn := range conns {
		if err := testns.RoundTrip(conn, strings.Repeat("x", 30_000), 15*time.Second); err != nil {
			s.Errorf("%s: from %s to %s: %.200v", when, conn.LocalAddr(), conn.RemoteAddr(), err)
		}
	}
}
