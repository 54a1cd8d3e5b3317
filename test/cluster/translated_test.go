package cluster

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/echo"
)

// edge is a cluster with a service, and a client outside behind a router that sends it at most 1300 bytes.
//
//	far --- router --- switch --- n1: web, the backend, and near
//	                          \-- n2: other
type edge struct {
	*testCluster
	n1, n2           *testcluster.Machine
	web, near, other *container
	far              *testns.NS
	clusterIPs       []netip.Addr
}

var (
	farAddrs      = parseAddrs("203.0.113.2", "2001:db8:1::2")
	n1Addrs       = parseAddrs("192.0.2.1", "2001:db8::1")
	n2Addrs       = parseAddrs("192.0.2.2", "2001:db8::2")
	balancerAddrs = parseAddrs("198.51.100.7", "2001:db8:7::7") // the router sends them to n2
)

// Ports of web. The service has them too. Node ports and host ports are higher by a fixed number.
const (
	echoPort, closedPort, httpPort = 80, 81, 880
	toNodePort, toHostPort         = 30000, 9000
)

// farRanges selects the client outside in a rule.
const farRanges = `"fromCIDR": ["203.0.113.0/24", "2001:db8:1::/64"]`

// way is one way to reach web.
type way struct {
	name   string
	from   *testns.NS
	addrs  []netip.Addr
	offset uint16 // added to the port of web
}

func parseAddrs(texts ...string) (all []netip.Addr) {
	for _, text := range texts {
		all = append(all, netip.MustParseAddr(text))
	}
	return all
}

// Translations, tunnels and proxies hide neither who a client is, nor ICMP errors.
func TestTranslatedFlows(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"tunnel": nil, "native": {native, "--enable-bpf-masquerade"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEdge(t, append(args, "--bpf-lb-sock=false")...)
			if args != nil {
				e.routes(e.n1, e.n2, true)
				e.routes(e.n2, e.n1, true)
			}
			for _, part := range []struct {
				name string
				run  func()
			}{{"errors", e.errorsArrive}, {"peers", e.peersStay}, {"node", e.nodeKnowsItsClients}} {
				t.Run(part.name, func(sub *testing.T) {
					e.TB = sub
					defer func() { e.TB = t }()
					if args == nil {
						defer e.watchWire()()
					}
					part.run()
				})
			}
		})
	}
}

func newEdge(t *testing.T, args ...string) *edge {
	t.Helper()
	e := &edge{testCluster: newTestCluster(t)}
	e.Settings = "" // no node needs a vote
	e.n1, e.n2 = e.machine("n1"), e.machine("n2")
	router, err := e.Add("router")
	if err == nil {
		err = router.Forward()
	}
	e.Must(err)
	e.far = e.NewNS("far")
	e.Wire(router.NS, "far", e.far, "eth0")
	e.IP(router.NS, "address add 2001:db8::3/64 dev eth0 nodad", "link set far up",
		"address add 203.0.113.1/32 dev far", "address add 2001:db8:1::1/128 dev far nodad",
		"route add 203.0.113.2 dev far mtu lock 1300", "route add 2001:db8:1::2 dev far mtu lock 1300",
		"route add 198.51.100.7 via 192.0.2.2", "route add 2001:db8:7::7 via 2001:db8::2")
	e.IP(e.far, "link set eth0 up", "address add 203.0.113.2/24 dev eth0", "address add 2001:db8:1::2/64 dev eth0 nodad",
		"route add default via 203.0.113.1", "route add default via 2001:db8:1::1")
	for i, m := range e.nodes {
		e.IP(m.NS, fmt.Sprintf("address add 2001:db8::%d/64 dev eth0 nodad", i+1),
			"route add default via 192.0.2.3", "route add default via 2001:db8::3")
	}
	e.Start(e.n1, args...)
	e.Start(e.n2, append(e.invitation(), args...)...)
	e.web, e.near, e.other = e.run(e.n1, "web"), e.run(e.n1, "near"), e.run(e.n2, "other")
	e.echoHTTP(e.web.NS)
	e.publish()
	return e
}

// publish makes the service, and host ports with the kind of rules that the plugin portmap writes.
func (e *edge) publish() {
	e.Helper()
	var ports []string
	rules := "add table inet hostports; add chain inet hostports pre { type nat hook prerouting priority dstnat; }"
	for protocol, numbers := range map[string][]int{"TCP": {echoPort, httpPort}, "UDP": {echoPort, closedPort}} {
		for _, port := range numbers {
			lower := strings.ToLower(protocol)
			ports = append(ports, fmt.Sprintf("{name: %s%d, protocol: %s, port: %[2]d, nodePort: %[4]d}", lower, port, protocol, port+toNodePort))
			for i, family := range []string{"ip", "ip6"} {
				rules += fmt.Sprintf("; add rule inet hostports pre %s daddr %s %s dport %d dnat to %s",
					family, n1Addrs[i], lower, port+toHostPort, netip.AddrPortFrom(e.web.addrs[i], uint16(port)))
			}
		}
	}
	e.Exec(e.n1.NS, "nft", rules)
	e.applyService(fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, ipFamilyPolicy: RequireDualStack,
		externalIPs: ["%s", "%s"], selector: {app: web}, ports: [%s]}}`, balancerAddrs[0], balancerAddrs[1], strings.Join(ports, ", ")))
	var got struct {
		Service struct{ Addresses []netip.Addr }
	}
	err := json.Unmarshal([]byte(e.Varve(e.n1, "service", "get", "web", "-o", "json")), &got)
	if err != nil || len(got.Service.Addresses) != 4 {
		e.Fatalf("the service has the addresses %v, want two of its own and two external ones: %v", got.Service.Addresses, err)
	}
	e.clusterIPs = got.Service.Addresses[:2]
}

func (e *edge) applyService(text string) {
	e.Helper()
	file := e.File("service.yaml", text)
	e.Varve(e.n1, "service", "apply", "-f", file)
}

// echoHTTP answers each request to httpPort with its body.
func (e *edge) echoHTTP(ns *testns.NS) {
	e.Helper()
	l := e.Listen(ns, "tcp", fmt.Sprint(":", httpPort))
	e.Serve(l, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the client notices if something is missing
		_, _ = w.Write(body)
	})
}

func (e *edge) fromOutside() []way {
	return []way{
		{"node port here", e.far, n1Addrs, toNodePort},
		{"node port elsewhere", e.far, n2Addrs, toNodePort},
		{"address of a load balancer", e.far, balancerAddrs, 0},
		{"host port", e.far, n1Addrs, toHostPort},
	}
}

func (e *edge) fromContainers() []way {
	return []way{
		{"cluster IP", e.other.NS, e.clusterIPs, 0},
		{"container to the node port of the backend's node", e.other.NS, n1Addrs, toNodePort},
		{"container to the node port of another node", e.near.NS, n2Addrs, toNodePort},
		{"container to a host port", e.near.NS, n1Addrs, toHostPort},
	}
}

// each waits until check succeeds with a port of web, on all ways and in both families.
func (e *edge) each(what string, ways []way, port uint16, check func(ctx context.Context, from *testns.NS, to netip.AddrPort) error) {
	e.Helper()
	for _, w := range ways {
		for _, addr := range w.addrs {
			to := netip.AddrPortFrom(addr, port+w.offset)
			e.Eventually(fmt.Sprintf("%s: %s, %s", what, w.name, to), func(ctx context.Context) error { return check(ctx, w.from, to) })
		}
	}
}

// post sends a request with a body of some bytes. It returns an error unless the status is want and, for 200, the
// body comes back.
func post(ctx context.Context, from *testns.NS, to netip.AddrPort, path string, size, want int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	conn, err := from.DialTCP(ctx, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	sent := bytes.Repeat([]byte("v"), size)
	if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: web\r\nContent-Length: %d\r\n\r\n%s", path, size, sent); err != nil {
		return err
	}
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	got, err := io.ReadAll(r.Body)
	wrongBody := want == http.StatusOK && !bytes.Equal(got, sent)
	if err == nil && (r.StatusCode != want || wrongBody) {
		err = fmt.Errorf("%s gets %s with %d bytes, want %d", path, r.Status, len(got), want)
	}
	return err
}

// getsOnly returns a check that a client may ask for one path of peersStay, and for no other.
func getsOnly(allowed string) func(context.Context, *testns.NS, netip.AddrPort) error {
	return func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		for _, path := range []string{"/world", "/node", "/container", "/range"} {
			want := http.StatusForbidden
			if path == allowed {
				want = http.StatusOK
			}
			if err := post(ctx, from, to, path, 1, want); err != nil {
				return err
			}
		}
		return nil
	}
}

// requestRule returns a rule that lets a peer ask for a path.
func requestRule(peer, path string) string {
	return fmt.Sprintf(`{%s "toPorts": [{"ports": [{"port": "%d", "protocol": "TCP"}], "rules": {"http": [{"path": %q}]}}]}`,
		peer, httpPort, path)
}

func (e *edge) ingress(rules ...string) {
	e.Helper()
	e.policy(e.n1, "web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [`+strings.Join(rules, ", ")+`]}`)
}

// watchWire fails the test if n1 sends or gets a packet with the address of web outside the tunnel, until stop.
func (e *edge) watchWire() (stop func()) {
	e.Helper()
	var once sync.Once
	end, err := e.n1.Capture(func(frame []byte) {
		at, size := 26, 4
		if bytes.Equal(frame[12:14], []byte{0x86, 0xdd}) {
			at, size = 22, 16
		} else if !bytes.Equal(frame[12:14], []byte{8, 0}) {
			return
		}
		src, _ := netip.AddrFromSlice(frame[at : at+size])
		dst, _ := netip.AddrFromSlice(frame[at+size : at+2*size])
		if slices.Contains(e.web.addrs, src) || slices.Contains(e.web.addrs, dst) {
			once.Do(func() { e.Errorf("a packet from %s to %s is on the wire outside the tunnel", src, dst) })
		}
	})
	e.Must(err)
	return func() {
		if err := end(); err != nil {
			e.Error(err)
		}
	}
}

// says waits until a command on n1 prints a line with all words.
func (e *edge) says(command string, words ...string) {
	e.Helper()
	e.Eventually(command, func(ctx context.Context) error { return e.printed(ctx, command, words...) })
}

func (e *edge) printed(ctx context.Context, command string, words ...string) error {
	out, err := e.n1.Varve(ctx, strings.Fields(command)...)
	for line := range strings.Lines(out) {
		if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) }) {
			return err
		}
	}
	return errors.Join(err, fmt.Errorf("no line has %q:\n%s", words, out))
}

// peersStay checks that a client is the same peer for the programs, the proxy and the records, whoever has translated its packets. The
// answers take the way by which the packets came.
func (e *edge) peersStay() {
	const others = `"fromCIDR": ["198.18.0.0/24", "2001:db8:2::/64"]`
	node := requestRule(`"fromEntities": ["remote-node"],`, "/node")
	containers := requestRule(`"fromEndpoints": [{}],`, "/container")
	e.ingress(requestRule(`"fromEntities": ["world"],`, "/world"), requestRule(others+",", "/range"), node, containers)
	e.each("the world", e.fromOutside(), httpPort, getsOnly("/world"))
	e.each("containers", e.fromContainers(), httpPort, getsOnly("/container"))
	e.each("a node by a host port", []way{{"host port", e.n2.NS, n1Addrs, toHostPort}}, httpPort, getsOnly("/node"))
	e.each("a node", []way{{"address", e.n2.NS, e.web.addrs, 0}, {"node port", e.n2.NS, n1Addrs, toNodePort}}, httpPort, getsOnly("/node"))

	elsewhere := e.fromOutside()[1:2]
	e.ingress(requestRule(farRanges+",", "/range"), node, `{`+farRanges+`, "toPorts": [{"ports": [{"port": "80", "protocol": "ANY"}]}]}`)
	e.each("a range", e.fromOutside(), httpPort, getsOnly("/range"))
	e.each("a range, without the proxy", elsewhere, echoPort, answers)
	e.ingress(requestRule(`"fromEntities": ["world"],`, "/recorded"))
	e.each("for the records", elsewhere, httpPort, func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		return post(ctx, from, to, "/recorded", 1, http.StatusOK)
	})
	for _, addr := range farAddrs {
		e.says("http log --path /recorded -o json", addr.String())
		e.says("observe --http-path /recorded", addr.String())
	}

	e.ingress(`{"fromEntities": ["world"]}`)
	e.each("a datagram in fragments", elsewhere, echoPort, func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		return sendBack(ctx, from.DialUDP, to, 4000)
	})
	e.policy(e.n1, "not", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingressDeny": [{`+farRanges+`}]}`)
	e.each("a denied range", elsewhere, echoPort, staysSilent)
	for _, addr := range farAddrs {
		e.says("observe --verdict DROPPED --protocol udp", addr.String())
	}
	e.Eventually("a denied range, with no room for its address", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, silence)
		defer cancel()
		if sendBack(ctx, e.far.DialUDP, netip.AddrPortFrom(n2Addrs[1], echoPort+toNodePort), 4000) == nil {
			e.Fatal("the client gets an answer")
		}
		return e.printed(e.Context(), "observe --verdict DROPPED --protocol udp", "client address unknown")
	})
}

// nodeKnowsItsClients checks the same for a policy for nodes, with a backend that is a process of n1.
func (e *edge) nodeKnowsItsClients() {
	e.Echo(e.n1.NS, 80, n1Addrs...)
	text := `{apiVersion: v1, kind: Service, metadata: {name: node}, spec: {type: NodePort, ipFamilyPolicy: RequireDualStack,
		ports: [{name: tcp, port: 80, nodePort: 31080}, {name: udp, protocol: UDP, port: 80, nodePort: 31080}]}}`
	for i, family := range []string{"IPv4", "IPv6"} {
		text += fmt.Sprintf("\n---\n"+
			`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: node-%d, labels: {kubernetes.io/service-name: node}},
			addressType: %s, ports: [{name: tcp, port: 80}, {name: udp, protocol: UDP, port: 80}], endpoints: [{addresses: ["%s"], nodeName: n1}]}`,
			i, family, n1Addrs[i])
	}
	e.applyService(text)
	ways := []way{{"node port here", e.far, n1Addrs, 31000}, {"node port elsewhere", e.far, n2Addrs, 31000}}
	e.each("without a policy", ways, echoPort, answers)
	e.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["remote-node"]}]}`)
	e.each("only for nodes", ways, echoPort, staysSilent)
	e.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{`+farRanges+`}]}`)
	e.each("for the client's range", ways, echoPort, answers)
}

func answers(_ context.Context, from *testns.NS, to netip.AddrPort) error {
	return errors.Join(from.ExchangeTCP(to, time.Second), from.ExchangeUDP(to, time.Second))
}

func staysSilent(_ context.Context, from *testns.NS, to netip.AddrPort) error {
	if from.ExchangeTCP(to, silence) == nil || from.ExchangeUDP(to, silence) == nil {
		return errors.New("the client gets an answer")
	}
	return nil
}

// forgetMTUs makes the backend and the proxies of its node forget what earlier errors have told them.
func (e *edge) forgetMTUs() {
	e.Helper()
	for _, ns := range []*testns.NS{e.web.NS, e.n1.NS, e.far} {
		e.IP(ns, "-4 route flush cache", "-6 route flush cache")
	}
}

// isRefused returns an error unless a datagram on conn causes the ICMP error "port unreachable".
func isRefused(conn net.Conn) error {
	_, err := conn.Write([]byte("x"))
	if err = errors.Join(err, conn.SetDeadline(time.Now().Add(time.Second))); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return errors.Join(errors.New("the datagram was not refused"), err)
	}
	return nil
}

// refusesAnswer lets a client send a datagram to closedPort of web and close its socket. The answer must be refused.
func (e *edge) refusesAnswer(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
	own := net.UDPAddrFromAddrPort(netip.AddrPortFrom(e.web.addrs[to.Addr().BitLen()/128], closedPort))
	client, err := from.DialUDP(ctx, to)
	if err != nil {
		return err
	}
	return e.web.Do(func() error {
		server, err := net.ListenUDP("udp", own)
		if err != nil {
			return errors.Join(err, client.Close())
		}
		_, err = client.Write([]byte("x"))
		err = errors.Join(err, client.Close(), server.SetDeadline(time.Now().Add(time.Second)))
		_, sender, readErr := server.ReadFromUDP(make([]byte, 1))
		if err = errors.Join(err, readErr, server.Close()); err != nil {
			return err
		}
		server, err = net.DialUDP("udp", own, sender)
		if err != nil {
			return err
		}
		defer server.Close()
		return isRefused(server)
	})
}

// errorsArrive checks that ICMP errors reach the sender of the packet that they quote, on each way and in both directions,
// also if that is a proxy.
func (e *edge) errorsArrive() {
	for _, ns := range []*testns.NS{e.far, e.web.NS, e.near.NS, e.other.NS} {
		e.Must(ns.Do(func() error {
			return errors.Join(os.WriteFile("/proc/sys/net/ipv4/icmp_ratelimit", []byte("0"), 0o600),
				os.WriteFile("/proc/sys/net/ipv6/icmp/ratelimit", []byte("0"), 0o600))
		}))
	}
	long := func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		e.forgetMTUs()
		return post(ctx, from, to, "/long", 20_000, http.StatusOK)
	}
	proxied := func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		return errors.Join(post(ctx, from, to, "/other", 1, http.StatusForbidden), long(ctx, from, to))
	}
	leaving := []way{{"masquerade", e.web.NS, farAddrs, 0}}
	all := append(e.fromOutside(), e.fromContainers()...)
	e.echoHTTP(e.far)
	e.each("a long answer", append(e.fromOutside(), leaving...), httpPort, long)
	e.each("a closed port", append(leaving, all...), closedPort, func(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
		conn, err := from.DialUDP(ctx, to)
		if err != nil {
			return err
		}
		defer conn.Close()
		return isRefused(conn)
	})
	e.each("a client that has gone", all, closedPort, e.refusesAnswer)

	rule := requestRule("", "/long")
	e.policy(e.n1, "web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [`+rule+`], "egress": [`+rule+`,
			{"toPorts": [{"ports": [{"port": "53", "protocol": "UDP"}], "rules": {"dns": [{"matchPattern": "*"}]}}]}]}`)
	e.each("a long answer through the proxy", append(e.fromOutside(), leaving...), httpPort, proxied)
	e.each("a DNS server that is down",
		append(leaving, way{"here", e.web.NS, e.near.addrs, 0}, way{"elsewhere", e.web.NS, e.other.addrs, 0}), 53, failsAtOnce)

	// An error that quotes no packet of the container or of a proxy goes nowhere.
	e.IP(e.n2.NS, "route replace "+e.web.addrs[0].String()+" dev varve-vxlan via 169.254.86.86 onlink")
	e.dropped(e.n1, "unsolicited ICMP", func() error { return sendError(e.n2.NS, e.n2.Addr, e.web.addrs[0]) })
}

// failsAtOnce returns an error unless the DNS proxy says within a second that a server has failed. Without the
// server's ICMP error, it would wait longer.
func failsAtOnce(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
	conn, err := from.DialUDP(ctx, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	client := dns.Client{Timeout: time.Second}
	m, _, err := client.ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion("www.example.", dns.TypeA), &dns.Conn{Conn: conn})
	if err == nil && m.Rcode != dns.RcodeServerFailure {
		err = fmt.Errorf("the answer is %s", dns.RcodeToString[m.Rcode])
	}
	return err
}

// sendError sends "port unreachable" over IPv4, about a datagram that was never sent.
func sendError(from *testns.NS, src, dst netip.Addr) error {
	message := slices.Concat([]byte{3, 3, 0, 0, 0, 0, 0, 0}, forgedFrame(dst, src)[22:])
	sum := echo.Checksum(message)
	message[2], message[3] = byte(sum>>8), byte(sum)
	return from.Do(func() error {
		conn, err := net.DialIP("ip4:icmp", &net.IPAddr{IP: src.AsSlice()}, &net.IPAddr{IP: dst.AsSlice()})
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write(message)
		return err
	})
}
