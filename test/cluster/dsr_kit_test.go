package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	dsr = "--bpf-lb-mode=dsr"
	// whoPort answers HTTP and UDP with the address of its client.
	whoPort = 8080
)

var (
	siteAddrs  = []netip.Addr{netip.MustParseAddr("203.0.113.80"), netip.MustParseAddr("2001:db8:80::80")}
	siteClient = []netip.Addr{netip.MustParseAddr("198.51.100.2"), netip.MustParseAddr("2001:db8:c::2")}
)

// site is a cluster of three nodes with a client behind a router.
type site struct {
	*testCluster
	router *testcluster.Machine
	client *testns.NS
	// terminating are the addresses of a further backend, for publish with hosts.
	terminating []netip.Addr
}

// lanAddrs returns the addresses of a machine at the switch, one of each family.
func lanAddrs(m *testcluster.Machine) []netip.Addr {
	last := m.Addr.AsSlice()[m.Addr.BitLen()/8-1]
	return []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, last}), netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: last})}
}

// newSite starts the nodes with the flags that a function returns.
func newSite(w *testCluster, flags func(*testcluster.Machine) []string) *site {
	w.Helper()
	s := &site{testCluster: w}
	machines := []*testcluster.Machine{w.machine("n1"), w.machine("n2"), w.machine("n3")}
	s.router, s.client = w.AddMachine("router"), w.NewNS("client")
	w.Must(s.router.Forward())
	s.Wire(s.router.NS, "out", s.client, "eth0")
	s.IP(s.router.NS, "address add 2001:db8::4/64 dev eth0 nodad", "link set out up",
		"address add 198.51.100.1/24 dev out", "address add 2001:db8:c::1/64 dev out nodad")
	s.IP(s.client, "link set eth0 up", "address add 198.51.100.2/24 dev eth0", "address add 2001:db8:c::2/64 dev eth0 nodad",
		"route add default via 198.51.100.1", "route add default via 2001:db8:c::1")
	for i, m := range machines {
		s.IP(m.NS, fmt.Sprintf("address add %s/64 dev eth0 nodad", lanAddrs(m)[1]),
			"route add default via 192.0.2.4", "route add default via 2001:db8::4")
		args := append(flags(m), byPackets) // the client is in the agents' cgroup
		if i > 0 {
			args = append(args, w.invitation()...)
		}
		w.Start(m, args...)
	}
	s.enterAt(machines[0])
	return s
}

func everywhere(flags ...string) func(*testcluster.Machine) []string {
	return func(*testcluster.Machine) []string { return slices.Clone(flags) }
}

// enterAt makes the router send the packets for services to a node.
func (s *site) enterAt(m *testcluster.Machine) {
	s.Helper()
	for i, a := range siteAddrs {
		s.IP(s.router.NS, fmt.Sprintf("route replace %s via %s", a, lanAddrs(m)[i]))
	}
}

// backend starts a container of the service.
func (s *site) backend(m *testcluster.Machine, name string) *container {
	s.Helper()
	c := s.run(m, name, "--labels", "site=yes")
	s.tellWho(c.NS, c.addrs...)
	return c
}

// tellWho serves whoPort.
func (s *site) tellWho(ns *testns.NS, addrs ...netip.Addr) {
	s.Helper()
	for _, a := range addrs {
		var tcp net.Listener
		var udp *net.UDPConn
		at := netip.AddrPortFrom(a, whoPort)
		s.Must(ns.Do(func() (err error) {
			tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
			if err == nil {
				udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
			}
			return err
		}))
		web := &http.Server{ReadHeaderTimeout: patience, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = fmt.Fprint(w, netip.MustParseAddrPort(r.RemoteAddr).Addr())
		})}
		s.Cleanup(func() { _, _ = web.Close(), udp.Close() })
		go func() { _ = web.Serve(tcp) }()
		go func() {
			for buf := make([]byte, 1<<16); ; {
				_, from, err := udp.ReadFromUDPAddrPort(buf)
				if err != nil {
					return
				}
				_, _ = udp.WriteToUDPAddrPort([]byte(from.Addr().Unmap().String()), from)
			}
		}()
	}
}

// publish applies the service, and waits until every node has it. Without hosts, it selects the backends.
func (s *site) publish(annotations string, hosts ...netip.Addr) {
	s.Helper()
	const ports = "{name: a, port: 80%s}, {name: b, port: 80, protocol: UDP%[1]s}, " +
		"{name: c, port: 8080%s}, {name: d, port: 8080, protocol: UDP%[2]s}, {name: e, port: 81}"
	selector, lists := "selector: {site: 'yes'}, ", ""
	for i, a := range hosts {
		selector = ""
		more := ""
		if s.terminating != nil {
			more = fmt.Sprintf(", {addresses: ['%s'], conditions: {ready: false, serving: true, terminating: true}}", s.terminating[i])
		}
		lists += fmt.Sprintf("---\n{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, "+
			"metadata: {name: site-%d, labels: {kubernetes.io/service-name: site}}, "+
			"addressType: IPv%d, ports: [%s], endpoints: [{addresses: ['%s']}%s]}\n", i, 4+2*i, fmt.Sprintf(ports, "", ""), a, more)
	}
	text := fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: site, annotations: {%s}}, "+
		"spec: {type: NodePort, ipFamilyPolicy: RequireDualStack, "+
		"%sexternalIPs: [%s, '%s'], ports: [%s]}}\n%s",
		annotations, selector, siteAddrs[0], siteAddrs[1], fmt.Sprintf(ports, ", nodePort: 30080", ", nodePort: 30880"), lists)
	file := s.File("site.yaml", text)
	s.Varve(s.nodes[0], "service", "apply", "-f", file)
	s.equal()
}

// get returns the answer of an HTTP server to the client.
func (s *site) get(ctx context.Context, at netip.AddrPort, path string) (string, error) {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return s.client.DialTCP(ctx, at) },
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://site"+path, http.NoBody)
	if err != nil {
		return "", err
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return resp.Status, err
	}
	return string(body), err
}

// ask sends a datagram of a size from the client, and returns the answer.
func (s *site) ask(ctx context.Context, at netip.AddrPort, size int) (string, error) {
	conn, err := s.client.DialUDP(ctx, at)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	buf := make([]byte, max(size, 64))
	if _, err := conn.Write(buf[:size]); errors.Join(err, conn.SetReadDeadline(time.Now().Add(2*time.Second))) != nil {
		return "", err
	}
	n, err := conn.Read(buf)
	return string(buf[:n]), err
}

// sees waits until the backend sees the client's own address, or another one, over TCP and UDP.
func (s *site) sees(when string, tcp, udp bool, port uint16, addrs ...netip.Addr) {
	s.Helper()
	for i, a := range addrs {
		at := netip.AddrPortFrom(a, port)
		check := func(protocol string, own bool, who func(context.Context) (string, error)) {
			s.Helper()
			s.Eventually(fmt.Sprintf("%s: %s to %s", when, protocol, at), func(ctx context.Context) error {
				got, err := who(ctx)
				if err == nil && (got == siteClient[i].String()) != own {
					err = fmt.Errorf("the backend sees %s", got)
				}
				return err
			})
		}
		check("TCP", tcp, func(ctx context.Context) (string, error) { return s.get(ctx, at, "/") })
		check("UDP", udp, func(ctx context.Context) (string, error) { return s.ask(ctx, at, 1) })
		check("UDP in fragments", udp, func(ctx context.Context) (string, error) { return s.ask(ctx, at, 4000) })
	}
}

// sendsMuch exchanges much data over TCP, once. The client forgets the MTUs that it has learnt.
func (s *site) sendsMuch(when string, port uint16, addrs ...netip.Addr) {
	s.Helper()
	s.IP(s.client, "-4 route flush cache", "-6 route flush cache")
	for _, a := range addrs {
		if err := sendBack(s.Context(), s.client.DialTCP, netip.AddrPortFrom(a, port), 200_000); err != nil {
			s.Errorf("%s: much data to %s: %v", when, a, err)
		}
	}
}

// connect opens some connections to each address of the service.
func (s *site) connect(each int) (conns []net.Conn) {
	s.Helper()
	for i := range each * len(siteAddrs) {
		conn, err := s.client.DialTCP(s.Context(), netip.AddrPortFrom(siteAddrs[i%2], 80))
		s.Must(err)
		s.Cleanup(func() { _ = conn.Close() })
		conns = append(conns, conn)
	}
	s.goOn("at first", conns)
	return conns
}

func (s *site) goOn(when string, conns []net.Conn) {
	s.Helper()
	for _, c := range conns {
		if err := testns.RoundTrip(c, when, patience); err != nil {
			s.Fatalf("%.80s: %s to %s: %v", when, c.LocalAddr(), c.RemoteAddr(), err)
		}
	}
}

// narrowWayBack makes the router refuse long replies, and report that to a node.
func (s *site) narrowWayBack(m *testcluster.Machine) {
	s.Helper()
	for i, family := range []string{"-4 ", "-6 "} {
		s.IP(s.router.NS, fmt.Sprintf("route add %s dev out mtu lock 1300", siteClient[i]), family+"rule add iif lo table 7",
			fmt.Sprintf("route add %s via %s table 7", siteAddrs[i], lanAddrs(m)[i]))
	}
}

// returnsDirectly checks all that must hold in every kind of network. The nodes have the mode dsr.
func (s *site) returnsDirectly(connections int) {
	n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
	s.backend(n2, "b2")
	s.backend(n3, "b3")
	s.publish("")
	s.sees("at a service's address", true, true, whoPort, siteAddrs...)
	s.sees("at a node port", true, true, 30880, lanAddrs(n1)...)
	s.sendsMuch("at a service's address", 80, siteAddrs...)
	s.sendsMuch("at a node port", 30080, lanAddrs(n1)...)

	conns := s.connect(connections)
	for _, m := range []*testcluster.Machine{n2, n3, n1} {
		s.enterAt(m)
		s.goOn("at "+m.Name, conns)
	}

	s.narrowWayBack(n3)
	for range 4 { // some go to each backend
		s.sendsMuch("with a small MTU on the way back", 80, siteAddrs...)
	}

	s.Must(n1.Plug(false))
	s.enterAt(n2)
	s.goOn("after the death of the entry node", conns)
}
