package hosts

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

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	answerTakes = 5 * time.Second
	silence     = 500 * time.Millisecond // after which a packet counts as dropped
	clusterPort = 4747
)

// addr6 returns the IPv6 address of a machine from dualStackMachine.
func addr6(m *testcluster.Machine) netip.Addr {
	return netip.MustParseAddr(fmt.Sprint("2001:db8:6::", m.Addr.As4()[3]))
}

func (s *site) dualStackMachine(name string) *testcluster.Machine {
	s.Helper()
	m := s.AddMachine(name)
	s.IPBatch(m.NS, fmt.Sprintf("address add %s/64 dev eth0 nodad", addr6(m)))
	return m
}

// hostPolicy replaces the policy for all nodes. rules are fields of its spec.
func (s *site) hostPolicy(m *testcluster.Machine, rules string) string {
	s.Helper()
	return s.Apply(m, "policy", "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, "+
		"spec: {nodeSelector: {}, "+rules+"}}")
}

func (s *site) dial(from *testns.NS, to netip.Addr, port uint16) net.Conn {
	s.Helper()
	c, err := from.DialTCP(s.Context(), netip.AddrPortFrom(to, port))
	s.Must(err)
	s.Cleanup(func() { c.Close() })
	s.Must(testns.RoundTrip(c, "first", answerTakes))
	return c
}

func (s *site) wantWorking(what string, conns ...net.Conn) {
	s.Helper()
	for _, c := range conns {
		if err := testns.RoundTrip(c, what, answerTakes); err != nil {
			s.Errorf("%s, %s to %s: %v", what, c.LocalAddr(), c.RemoteAddr(), err)
		}
	}
}

func (s *site) wantCut(what string, conns ...net.Conn) {
	s.Helper()
	for _, c := range conns {
		if testns.RoundTrip(c, what, silence) == nil {
			s.Errorf("%s, %s to %s: it still works", what, c.LocalAddr(), c.RemoteAddr())
		}
	}
}

// wantVerdict compares a new TCP connection, and the answer of m about it, with want.
func (s *site) wantVerdict(m *testcluster.Machine, want bool, from *testns.NS, src, dst netip.Addr, port uint16) {
	s.Helper()
	patience := silence
	if want {
		patience = answerTakes
	}
	ctx, cancel := context.WithTimeout(s.Context(), patience)
	defer cancel()
	c, err := from.DialTCP(ctx, netip.AddrPortFrom(dst, port))
	if err == nil {
		c.Close()
	}
	if (err == nil) != want {
		s.Errorf("%s to %s port %d: want allowed = %t, got %v", src, dst, port, want, err)
	}
	out, err := m.Varve(s.Context(), "audit", "why", "--from", src.String(), "--to", dst.String(), "--port", fmt.Sprint(port))
	if (err == nil) != want {
		s.Errorf("audit why %s %s %d: want allowed = %t, got %s%v", src, dst, port, want, out, err)
	}
}

func TestHostPolicyHoldsForOwnContainers(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\n" // with the proxies
	n := s.dualStackMachine("n1")
	s.Start(n)
	good, bad := s.Connect(n, "good", "good"), s.Connect(n, "bad", "bad")
	hosts := []netip.Addr{n.Addr, addr6(n)}
	s.Echo(n.NS, 80, hosts...)
	s.Echo(good.NS, 80, good.Addrs()...)
	s.Echo(bad.NS, 80, bad.Addrs()...)
	var kept, cut []net.Conn
	for i, host := range hosts {
		kept = append(kept, s.dial(good.NS, host, 80), s.dial(n.NS, good.Addrs()[i], 80))
		cut = append(cut, s.dial(bad.NS, host, 80), s.dial(n.NS, bad.Addrs()[i], 80))
	}

	out := s.hostPolicy(n, "ingress: [{fromEndpoints: [{matchLabels: {app: good}}]}], egress: [{toEndpoints: [{matchLabels: {app: good}}]}]")
	if strings.Contains(out, "own ones") {
		t.Errorf("a policy that allows a container gets a warning: %s", out)
	}
	s.wantWorking("an allowed connection", kept...)
	s.wantCut("a denied connection", cut...)
	for i, host := range hosts {
		for c, want := range map[*testcluster.Container]bool{good: true, bad: false} {
			s.wantVerdict(n, want, c.NS, c.Addrs()[i], host, 80)
			s.wantVerdict(n, want, n.NS, host, c.Addrs()[i], 80)
			if err := c.NS.ExchangeUDP(netip.AddrPortFrom(host, 80), time.Second); (err == nil) != want {
				t.Errorf("a datagram of %s: want allowed = %t, got %v", c.Addrs()[i], want, err)
			}
		}
	}

	// The proxy for requests would reach the node through the loopback.
	s.Apply(n, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: requests}, spec: {endpointSelector: {},
  egress: [{toEntities: [host], toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{method: GET}]}}]}]}}`)
	s.wantVerdict(n, true, good.NS, good.IPv4, n.Addr, 80)
	s.wantVerdict(n, false, bad.NS, bad.IPv4, n.Addr, 80)

	out = s.hostPolicy(n, "ingressDeny: [{fromEntities: [all]}], egress: [{toEntities: [world]}]")
	if !strings.Contains(out, "no container reaches node n1") || !strings.Contains(out, "node n1 reaches no container") {
		t.Errorf("a policy that locks out the containers gets no warning: %s", out)
	}
	s.wantHealthCheck(n, bad)
}

// wantHealthCheck waits for a health check of a container.
func (s *site) wantHealthCheck(n *testcluster.Machine, c *testcluster.Container) {
	s.Helper()
	checked := make(chan error, 1)
	l := s.Listen(c.NS, "tcp", ":81")
	go func() {
		conn, err := l.Accept()
		if err == nil {
			conn.Close()
		}
		checked <- err
	}()
	s.Apply(n, "service", `{apiVersion: v1, kind: Service, metadata: {name: checked, annotations: {service.varve.net/health-check: tcp}},
  spec: {selector: {app: bad}, ports: [{port: 81}]}}`)
	s.Eventually("the health check", func(ctx context.Context) error {
		select {
		case err := <-checked:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

func TestHostPolicyEndsDeniedConnections(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n, friend, foe := s.dualStackMachine("n1"), s.dualStackMachine("friend"), s.dualStackMachine("foe")
	for _, m := range []*testcluster.Machine{n, friend, foe} {
		s.EchoTCP(m.NS, 80, m.Addr, addr6(m))
	}
	connect := func(m *testcluster.Machine) []net.Conn {
		return []net.Conn{s.dial(m.NS, n.Addr, 80), s.dial(m.NS, addr6(n), 80), s.dial(n.NS, m.Addr, 80), s.dial(n.NS, addr6(m), 80)}
	}
	cidrs := func(m *testcluster.Machine) string { return fmt.Sprintf(`[%s/32, "%s/128"]`, m.Addr, addr6(m)) }
	// The rules have only the servers' ports, so a connection passes only if it is evaluated in the right direction.
	const ports = `toPorts: [{ports: [{port: "80", protocol: TCP}, {port: "81", protocol: TCP}, {port: "80", protocol: UDP}]}]`
	old, oldOfFoe := connect(friend), connect(foe)
	old = append(old, s.dialClosingListener(friend, n))
	s.Start(n)
	pod := s.pod(n, "a")
	masqueraded := s.dial(pod.NS, foe.Addr, 80)

	s.hostPolicy(n, fmt.Sprintf("ingress: [{fromCIDR: %[1]s, %[2]s}], egress: [{toCIDR: %[1]s, %[2]s}]", cidrs(friend), ports))
	s.wantWorking("an allowed connection that is older than the agent", old...)
	s.wantCut("a denied connection that is older than the agent", oldOfFoe...)
	s.wantWorking("a container's connection with the node's address", masqueraded, s.dial(pod.NS, foe.Addr, 80))

	young := connect(friend)
	stream, toClient := s.datagrams(friend, n)
	s.Must(toClient())
	s.hostPolicy(n, fmt.Sprintf("ingress: [{fromEntities: [all]}], ingressDeny: [{fromCIDR: %s}]", cidrs(friend)))
	if toClient() == nil {
		t.Errorf("the node still sends datagrams to the denied client %s", stream)
	}
	s.wantCut("a connection of a denied client", young[0], young[1], old[0], old[1], old[4])
	s.wantWorking("a connection to that client", young[2], young[3], old[2], old[3])
}

// dialClosingListener returns a connection to port 81 of a server that has stopped listening.
func (s *site) dialClosingListener(client, server *testcluster.Machine) net.Conn {
	s.Helper()
	l := s.Listen(server.NS, "tcp", ":81")
	go func() {
		c, err := l.Accept()
		l.Close()
		if err == nil {
			_, _ = io.Copy(c, c) // the client notices an error
			c.Close()
		}
	}()
	return s.dial(client.NS, server.Addr, 81)
}

// datagrams opens a UDP flow to port 80. reply sends a datagram back, and returns an error unless it arrives.
func (s *site) datagrams(client, server *testcluster.Machine) (from net.Addr, reply func() error) {
	s.Helper()
	var here, there net.PacketConn
	s.Must(client.NS.Do(func() (err error) { here, err = net.ListenPacket("udp4", ":0"); return err }))
	s.Must(server.NS.Do(func() (err error) { there, err = net.ListenPacket("udp4", ":80"); return err }))
	s.Cleanup(func() { s.Must(here.Close(), there.Close()) })
	buffer := make([]byte, 8)
	_, err := here.WriteTo(buffer, net.UDPAddrFromAddrPort(netip.AddrPortFrom(server.Addr, 80)))
	s.Must(err, there.SetReadDeadline(time.Now().Add(answerTakes)))
	_, from, err = there.ReadFrom(buffer)
	s.Must(err)
	return from, func() error {
		_, sendErr := there.WriteTo(buffer, from)
		s.Must(here.SetReadDeadline(time.Now().Add(time.Second)))
		_, _, err := here.ReadFrom(buffer)
		return errors.Join(sendErr, err)
	}
}

func TestClusterPortIsOpenOnlyToThoseWhoNeedIt(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2, stranger := s.dualStackMachine("n1"), s.AddMachine("n2"), s.dualStackMachine("stranger")
	s.EchoTCP(stranger.NS, clusterPort, stranger.Addr)
	s.Echo(n1.NS, 67, n1.Addr)
	s.Start(n1)
	s.hostPolicy(n1, "ingressDeny: [{fromEntities: [all]}], egressDeny: [{toEntities: [all]}]")
	wantOpen := func(open bool, why string) {
		t.Helper()
		s.Prints(n1, "status --verbose", why)
		s.wantVerdict(n1, open, stranger.NS, stranger.Addr, n1.Addr, clusterPort)
		s.wantVerdict(n1, open, stranger.NS, addr6(stranger), addr6(n1), clusterPort)
	}
	const closed = "open to nodes, and to those whom a rule allows"
	wantOpen(false, closed)
	s.wantVerdict(n1, false, n1.NS, n1.Addr, stranger.Addr, clusterPort)
	if stranger.NS.ExchangeUDP(netip.AddrPortFrom(n1.Addr, 67), silence) == nil {
		t.Error("a stranger reaches a DHCP server of the node")
	}

	invitation := s.Invitation(n1, "--worker")
	wantOpen(true, "because the token")
	why := fmt.Sprint("audit why -o wide --from ", stranger.Addr, " --to ", n1.Addr, " --port ", clusterPort)
	s.Prints(n1, why, "from denied to allowed by")
	s.Start(n2, invitation...)
	id := s.PrintsMatch(n1, `because the token (\S+) is valid`, "status", "--verbose")
	s.Varve(n1, "token", "revoke", id[len(id)-1])
	wantOpen(false, closed)
	n2.Agent.Stop()
	s.Restart(n2)
	s.follows(n2, n1, "member")
	s.wantVerdict(n1, true, n2.NS, n2.Addr, n1.Addr, clusterPort)
	s.reaches(s.pod(n1, "a").NS, s.pod(n2, "b").addr, 80)

	s.Varve(n1, "token", "create", "--expires", "3s")
	s.Prints(n1, "status --verbose", "because the token")
	wantOpen(false, closed) // no event says that it has expired
	s.Prints(n1, why, "from allowed to denied by", "which has expired since")

	// A member is also a member at a new address.
	s.move(n2, "192.0.2.200")
	s.announces(n2, "192.0.2.200")
	s.follows(n2, n1, "moved")

	// A node of another cluster is no member, and a missing member opens the port for nobody else.
	other := s.AddMachine("other")
	s.Start(other)
	n2.Agent.Stop()
	s.Prints(n1, "cluster status", "silent")
	wantOpen(false, closed)
	for range 3 { // the call back would open the port for a later attempt
		s.wantVerdict(n1, false, other.NS, other.Addr, n1.Addr, clusterPort)
	}

	// Neither node knows the other's address.
	s.move(n1, "192.0.2.201")
	s.move(n2, "192.0.2.202")
	s.announces(n1, "192.0.2.201")
	s.Start(n2, "--join", "192.0.2.201")
	s.follows(n2, n1, "both-moved")
}
