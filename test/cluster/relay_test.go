package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// lanService has addresses in the nodes' network.
var lanService = []netip.Addr{netip.MustParseAddr("192.0.2.100"), netip.MustParseAddr("2001:db8::100")}

const announceAll = "---\n{apiVersion: cilium.io/v2alpha1, " +
	"kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {externalIPs: true}}\n"

// exposed returns a service with external IPs, more fields, and a backend with each pair of addresses.
func exposed(at []netip.Addr, fields string, backends ...[]netip.Addr) string {
	text := fmt.Sprintf(
		"---\n{apiVersion: v1, kind: Service, metadata: {name: site}, spec: {type: NodePort, ipFamilyPolicy: RequireDualStack, "+
			"%sexternalIPs: [%s, '%s'], ports: [{port: 80}]}}\n", fields, at[0], at[1])
	for i := range at {
		var endpoints []string
		for _, b := range backends {
			endpoints = append(endpoints, fmt.Sprintf("{addresses: ['%s']}", b[i]))
		}
		text += fmt.Sprintf("---\n{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, "+
			"metadata: {name: site-%d, labels: {kubernetes.io/service-name: site}}, "+
			"addressType: IPv%d, ports: [{port: 80}], endpoints: [%s]}\n", i, 4+2*i, strings.Join(endpoints, ", "))
	}
	return text
}

func (s *site) applyText(manifests string) {
	s.Helper()
	file := s.File("site.yaml", manifests)
	s.Varve(s.living()[0], "service", "apply", "-f", file)
	s.equal()
}

// hold opens connections to each address, as soon as it answers.
func (s *site) hold(each int, addrs ...netip.Addr) (conns []net.Conn) {
	s.Helper()
	for _, a := range addrs {
		at := netip.AddrPortFrom(a, 80)
		s.Eventually(at.String(), func(context.Context) error { return s.client.ExchangeTCP(at, time.Second) })
		for range each {
			conn, err := s.client.DialTCP(s.Context(), at)
			s.Must(err)
			s.Cleanup(func() { _ = conn.Close() })
			conns = append(conns, conn)
		}
	}
	s.goOn("at first", conns)
	return conns
}

// areReset uses all connections at the same time. None may work or hang.
func (s *site) areReset(when string, conns []net.Conn) {
	s.Helper()
	results := make(chan error)
	for _, c := range conns {
		go func() { results <- testns.RoundTrip(c, when, 30*time.Second) }()
	}
	for range conns {
		if err := <-results; !errors.Is(err, unix.ECONNRESET) {
			s.Errorf("%s: %v, want a reset", when, err)
		}
	}
}

// Connections go on through the node at which they began, wherever the router sends their packets.
func TestConnectionsSurviveAnotherEntryNode(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(*testcluster.Machine) []string{
		"tunnel": everywhere(),
		"native": everywhere(native, "--enable-bpf-masquerade"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(newTestCluster(t), flags)
			n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
			b1, b2 := s.run(n1, "b1").addrs, s.run(n2, "b2").addrs
			s.Echo(n3.NS, 80, lanAddrs(n3)...)
			s.Echo(s.router.NS, 80, lanAddrs(s.router)...)

			s.applyText(exposed(siteAddrs, "externalTrafficPolicy: Local, ", b1, b2))
			conns := s.hold(3, siteAddrs...)
			terminating := exposed(siteAddrs, "externalTrafficPolicy: Local, ", b1, b2)
			for _, a := range b1 {
				terminating = strings.Replace(terminating, fmt.Sprintf("['%s']", a),
					fmt.Sprintf("['%s'], conditions: {ready: false, serving: true, terminating: true}", a), 1)
			}
			s.applyText(terminating)
			s.enterAt(n2)
			s.goOn("the local backend terminates", conns)

			s.enterAt(n1)
			for _, b := range [][]netip.Addr{b2, lanAddrs(n3), lanAddrs(s.router)} {
				s.applyText(exposed(siteAddrs, "", b))
				conns = append(conns, s.hold(3, siteAddrs...)...)
			}
			idle := s.hold(2, siteAddrs...)
			n1.Agent.Stop()
			for _, m := range []*testcluster.Machine{n2, n3, n1, n2} {
				s.enterAt(m)
				s.goOn("at "+m.Name, conns)
				s.goOn(strings.Repeat(m.Name, 10_000), conns)
			}

			s.Must(n1.Plug(false))
			s.areReset("their node is dead", append(conns, idle...))
		})
	}
}

// A node whose link has just returned may get packets before it has resolved the other nodes. Its questions then wait
// until Linux repeats the ARP request.
func TestConnectionsSurviveALostARPRequest(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere())
	n1, n2 := s.nodes[0], s.nodes[1]
	s.applyText(exposed(siteAddrs, "", s.run(n1, "b1").addrs))
	conns := s.hold(1, siteAddrs...)
	for _, m := range s.nodes {
		m.Agent.Kill() // else their packets cause the request
	}
	s.enterAt(n2)
	script := fmt.Sprintf("nft 'table arp cut { chain out { type filter hook output priority 0; "+
		"arp operation request arp daddr ip %s limit rate 1/hour burst 1 packets drop; }; }' && ip neighbour flush to %[1]s", n1.Addr)
	if out, err := n2.NS.Output(t.Context(), "sh", "-c", script); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.goOn("after a lost ARP request", conns)
}

// ownerOf waits until the router sends the packets for an address to a node other than not.
func (s *site) ownerOf(a netip.Addr, not *testcluster.Machine) (owner *testcluster.Machine) {
	s.Helper()
	s.Eventually("an owner of "+a.String(), func(ctx context.Context) error {
		neighbour, err := s.router.NS.Output(ctx, "ip", "neighbour", "show", a.String())
		for _, m := range s.nodes {
			link, _ := m.NS.Output(ctx, "ip", "-brief", "link", "show", "eth0")
			if f := strings.Fields(string(link)); m != not && len(f) > 2 && strings.Contains(string(neighbour), f[2]) {
				owner = m
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("the router has %q", neighbour))
	})
	return owner
}

// Connections to an address that is announced by ARP outlast several moves, and need no agent.
func TestConnectionsSurviveMoves(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere())
	s.voters(3)
	s.applyText(announceAll + exposed(lanService, "", s.run(s.nodes[0], "b1").addrs, s.run(s.nodes[1], "b2").addrs))
	a := lanService[0]
	var conns, idle []net.Conn
	var owner *testcluster.Machine
	for range 2 {
		conns, idle = append(conns, s.hold(3, lanService...)...), append(idle, s.hold(3, lanService...)...)
		owner = s.ownerOf(a, nil)
		s.Varve(owner, "node", "hand-over")
		owner = s.ownerOf(a, owner)
		s.goOn("after a move to "+owner.Name, conns)
	}
	owner.Agent.Stop()
	s.Start(owner, byPackets)
	s.goOn("after a restart of the owner's agent", conns)
	for _, m := range s.nodes {
		m.Agent.Kill()
	}
	s.goOn("without agents", append(conns, idle...))
}
