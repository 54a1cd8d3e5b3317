package cluster

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/echo"
)

// silence is how long to wait for something that must not happen.
const silence = 300 * time.Millisecond

// container is a container on a node.
type container struct {
	*testns.NS
	node  *testcluster.Machine
	name  string
	addrs []netip.Addr // IPv4, IPv6
}

// run connects a container on a node, with an echo server on port 80.
func (w *testCluster) run(m *testcluster.Machine, name string, args ...string) *container {
	w.Helper()
	c := w.Connect(m, name, name, args...)
	if !c.IPv4.Is4() || !c.IPv6.Is6() {
		w.Fatalf("%s has the addresses %v, want one of each family", name, c.Addrs())
	}
	w.Echo(c.NS, 80, c.Addrs()...)
	return &container{NS: c.NS, node: m, name: name, addrs: c.Addrs()}
}

// speak exchanges packets over TCP, UDP and ICMP with each address.
func speak(from *testns.NS, timeout time.Duration, addrs ...netip.Addr) error {
	var errs []error
	for _, a := range addrs {
		at := netip.AddrPortFrom(a, 80)
		for kind, err := range map[string]error{"TCP": from.ExchangeTCP(at, timeout), "UDP": from.ExchangeUDP(at, timeout), "ping": from.Ping(a, timeout)} {
			if err != nil {
				errs = append(errs, fmt.Errorf("%s to %s: %w", kind, a, err))
			}
		}
	}
	return errors.Join(errs...)
}

func (w *testCluster) speaks(what string, from *testns.NS, addrs ...netip.Addr) {
	w.Helper()
	w.Eventually(what, func(context.Context) error { return speak(from, 2*time.Second, addrs...) })
}

// Containers on different nodes must be able to connect like on a single node.
func TestBetweenNodes(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1 := w.nodes[0]
	n2, n3 := w.join("n2"), w.join("n3")
	a, b, c := w.run(n1, "a"), w.run(n2, "b"), w.run(n3, "c")
	w.equal()
	for _, from := range []*container{a, b, c} {
		for _, to := range []*container{a, b, c} {
			w.speaks(from.name+" to "+to.name, from.NS, to.addrs...)
		}
	}
	w.Echo(n2.NS, 80, n2.Addr)
	w.speaks("a container to another node", a.NS, n2.Addr)
	w.speaks("a node to a container of another", n2.NS, a.addrs...)

	w.policy(n3, "only-a", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "a"}}]}]}`)
	w.speaks("a, which may", a.NS, b.addrs...)
	w.Eventually("c, which may not", func(context.Context) error { return refused(c.NS, b.addrs...) })
	w.speaks("the way back", b.NS, c.addrs...)
	w.policy(n3, "remote-nodes", `{"endpointSelector": {"matchLabels": {"app": "c"}}, "ingress": [{"fromEntities": ["remote-node"]}]}`)
	w.speaks("another node, which may", n1.NS, c.addrs...)
	w.Eventually("its container, which may not", func(context.Context) error { return refused(a.NS, c.addrs...) })

	w.Eventually("the MTU of a container that runs", func(context.Context) error { return testns.WantMTU(a.NS, a.addrs[0], 1450) })
	w.pastTheDevice(a, b)
	w.Exec(n1.NS, "ip", "link", "delete", "varve-vxlan")
	w.speaks("after somebody has deleted the device", a.NS, b.addrs...)

	for _, m := range w.nodes {
		m.Agent.Kill()
	}
	w.speaks("without agents", a.NS, b.addrs...)
	if err := refused(c.NS, b.addrs...); err != nil {
		t.Error("without agents: ", err)
	}
}

// pastTheDevice checks that most packets of a connection do not go through the tunnel's device (ADR 42).
func (w *testCluster) pastTheDevice(from, to *container) {
	w.Helper()
	received := func() int {
		out, err := to.node.NS.Output(w.Context(), "ip", "-j", "-s", "link", "show", "varve-vxlan")
		var links []struct {
			Stats64 struct{ RX struct{ Packets int } }
		}
		if err == nil {
			err = json.Unmarshal([]byte(out), &links)
		}
		if err != nil || len(links) != 1 {
			w.Fatalf("statistics of the tunnel's device: %v: %s", err, out)
		}
		return links[0].Stats64.RX.Packets
	}
	const exchanges = 200
	c, err := from.DialTCP(w.Context(), netip.AddrPortFrom(to.addrs[0], 80))
	w.Must(err)
	defer c.Close()
	before := received()
	for range exchanges {
		if _, err := c.Write([]byte{1}); err != nil {
			w.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			w.Fatal(err)
		}
	}
	if n := received() - before; n > exchanges/2 {
		w.Errorf("%d packets came by the tunnel's device during %d exchanges: the programs should take most themselves", n, exchanges)
	}
}

// Containers and clients outside must reach a service whose only backend is on another node.
func TestServiceOfAnotherNode(t *testing.T) {
	t.Parallel()
	t.Run("tunnel", func(t *testing.T) { serviceOfAnotherNode(t, "--routing-mode=tunnel") })
	t.Run("native", func(t *testing.T) { serviceOfAnotherNode(t, native) })
	t.Run("addresses kept towards nodes", func(t *testing.T) { serviceOfAnotherNode(t, "--ipv4-native-routing-cidr=192.0.2.0/24") })
}

func serviceOfAnotherNode(t *testing.T, mode string) {
	packets := "--bpf-lb-sock=false" // translate packets, since this test's processes are not in the node's cgroup
	w := found(t, packets, mode)
	n1, n2 := w.nodes[0], w.join("n2", packets, mode)
	web, a := w.run(n2, "web"), w.run(n1, "a")
	client := w.AddMachine("client")
	file := w.File("service.yaml", `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [
		{name: tcp, port: 80, nodePort: 30080}, {name: udp, protocol: UDP, port: 80, nodePort: 30080}]}}`)
	w.Varve(n1, "service", "apply", "-f", file)
	var got struct {
		Service struct{ Addresses []netip.Addr }
	}
	if err := json.Unmarshal([]byte(w.Varve(n2, "service", "get", "web", "-o", "json")), &got); err != nil || len(got.Service.Addresses) == 0 {
		t.Fatalf("the service has the addresses %v, %v", got.Service.Addresses, err)
	}
	reaches := func(from *testns.NS, addr netip.Addr, port uint16) {
		at := netip.AddrPortFrom(addr, port)
		w.Eventually(from.Name()+" at "+at.String(), func(context.Context) error {
			return errors.Join(from.ExchangeTCP(at, time.Second), from.ExchangeUDP(at, time.Second))
		})
	}
	if mode == native {
		w.routes(n1, n2, true)
		w.routes(n2, n1, true)
	}
	reaches(a.NS, got.Service.Addresses[0], 80)
	reaches(client.NS, n1.Addr, 30080)
	reaches(client.NS, n2.Addr, 30080)
	reaches(a.NS, n2.Addr, 30080)

	// On n2, the client has the address of n1, the same as n1 itself.
	w.policy(n1, "web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromEntities": ["remote-node", "cluster"]}]}`)
	w.Eventually("the client is not taken for n1", func(context.Context) error {
		if err := client.NS.ExchangeTCP(netip.AddrPortFrom(n1.Addr, 30080), silence); err == nil {
			return errors.New("it is")
		}
		return nil
	})
	w.speaks("n1", n1.NS, web.addrs...)
	w.policy(n1, "web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromEntities": ["world"]}]}`)
	reaches(client.NS, n1.Addr, 30080)
}

// Packets from the tunnel must come from nodes, and each node may use only its own addresses.
func TestForgedTunnel(t *testing.T) {
	t.Parallel()
	packets := "--bpf-lb-sock=false"                // translate packets, since this test's processes are not in the node's cgroup
	w := found(t, "--kube-proxy-replacement=false") // its container reaches a node port of n2 with the address of n1
	n1 := w.nodes[0]
	n2, n3 := w.join("n2", packets), w.join("n3", packets)
	a, b, c := w.run(n1, "a"), w.run(n2, "b"), w.run(n3, "c")
	w.equal()
	w.speaks("the containers", b.NS, a.addrs...)
	stranger := w.AddMachine("stranger")
	w.dropped(n1, "not from a node", func() error { return sendForged(stranger.NS, n1.Addr, b.addrs[0], a.addrs[0]) })
	w.dropped(n1, "source of another node", func() error { return sendForged(n2.NS, n1.Addr, c.addrs[0], a.addrs[0]) })
	w.dropped(n1, "source of another node", func() error { return sendForged(n2.NS, n1.Addr, n3.Addr, a.addrs[0]) })
	w.dropped(n1, "source of another node", func() error { return sendForged(n2.NS, n1.Addr, netip.MustParseAddr("198.51.100.1"), a.addrs[0]) })
	w.dropped(n2, "forged tunnel", func() error { return sendForged(b.NS, n1.Addr, c.addrs[0], a.addrs[0]) })

	// A container that answers the clients of a service must not be able to forge packets either. This server
	// sends back the packet that it gets.
	file := w.File("service.yaml", `{apiVersion: v1, kind: Service, metadata: {name: b}, spec: {type: NodePort, selector: {app: b}, ports: [
		{protocol: UDP, port: 80, nodePort: 30080}]}}`)
	w.Varve(n1, "service", "apply", "-f", file)
	// varve would translate the node port on n1, so the host's firewall leads another port there.
	w.Exec(n1.NS, "nft", "table ip detour { chain pre { type nat hook prerouting priority dstnat; udp dport 7080 dnat to "+
		netip.AddrPortFrom(n2.Addr, 30080).String()+"; }; }")
	w.dropped(n2, "forged tunnel", func() error {
		return a.Do(func() error {
			conn, err := net.DialUDP("udp", &net.UDPAddr{Port: 8472}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(n2.Addr, 7080)))
			if err != nil {
				return err
			}
			defer conn.Close()
			_, err = conn.Write(forgedFrame(b.addrs[0], a.addrs[0]))
			return err
		})
	})

	// The same without the tunnel's device, as a single packet and inside a connection.
	w.dropped(n1, "source of another node", func() error {
		return sendAs(stranger.NS, netip.AddrPortFrom(b.addrs[0], 0), a.addrs[0], n1.Addr)
	})
	talk, err := b.DialUDP(t.Context(), netip.AddrPortFrom(a.addrs[0], 80))
	w.Must(err)
	defer talk.Close()
	w.dropped(n1, "spoofed address", func() error {
		if _, err := talk.Write([]byte("hello")); err != nil {
			return err
		}
		return sendAs(stranger.NS, netip.MustParseAddrPort(talk.LocalAddr().String()), a.addrs[0], n1.Addr)
	})

	w.Varve(n1, "node", "remove", n3.Name)
	w.dropped(n1, "not from a node", func() error { return sendForged(n3.NS, n1.Addr, c.addrs[0], a.addrs[0]) })
	if routes, err := n1.NS.Output(t.Context(), "ip", "route", "show", "dev", "varve-vxlan"); err != nil || strings.Count(routes, "\n") != 1 {
		t.Errorf("n1 has routes to other nodes than n2: %q, %v", routes, err)
	}
	w.speaks("those that remain", b.NS, a.addrs...)
}

// dropped sends packets to a node, and checks that it counts each as dropped for this reason.
func (w *testCluster) dropped(m *testcluster.Machine, reason string, send func() error) {
	w.Helper()
	count := func() (n int) {
		for line := range strings.Lines(w.Varve(m, "bpf", "metrics", "list")) {
			if rest, ok := strings.CutPrefix(line, reason); ok {
				more, _ := strconv.Atoi(strings.Fields(rest)[1])
				n += more
			}
		}
		return n
	}
	before := count()
	w.Eventually(m.Name+" drops: "+reason, func(context.Context) error {
		if err := send(); err != nil {
			return err
		}
		if count() == before {
			return errors.New("nothing was dropped")
		}
		return nil
	})
}

// sendForged sends a node a tunnel packet that contains a UDP packet between two addresses.
func sendForged(from *testns.NS, node, src, dst netip.Addr) error {
	conn, err := from.DialUDP(context.Background(), netip.AddrPortFrom(node, 8472))
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write(forgedFrame(src, dst))
	return err
}

// forgedFrame returns the content of that tunnel packet.
func forgedFrame(src, dst netip.Addr) []byte {
	ip := []byte{0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0, 0}
	ip = append(append(ip, src.AsSlice()...), dst.AsSlice()...)
	sum := echo.Checksum(ip)
	ip[10], ip[11] = byte(sum>>8), byte(sum)
	packet := []byte{8, 0, 0, 0, 0, 0, 0, 0} // VXLAN, VNI 0
	packet = append(packet, "\x02tunnl\x02sendr\x08\x00"...)
	return append(append(packet, ip...), 0x80, 0, 0, 80, 0, 9, 0, 0, 'x')
}

// refused returns an error if an address answers.
func refused(from *testns.NS, addrs ...netip.Addr) error {
	for _, a := range addrs {
		if err := from.ExchangeTCP(netip.AddrPortFrom(a, 80), silence); err == nil {
			return fmt.Errorf("%s answers %s", a, from.Name())
		}
	}
	return nil
}

func (w *testCluster) policy(m *testcluster.Machine, name, spec string) {
	w.Helper()
	if out := w.Varve(m, "policy", "apply", "-f", w.whatIf(name, spec)); !strings.Contains(out, name) {
		w.Fatalf("policy apply printed %q", out)
	}
}

// A container with DNS rules must be able to use a DNS server on another node, such as kube-dns.
func TestNamesOfAnotherNode(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.resolves(w.nodes[0], w.join("n2"))
}

// resolves checks DNS rules for a container on n1 whose DNS server is on n2.
func (w *testCluster) resolves(n1, n2 *testcluster.Machine) {
	t := w.TB
	a, resolver := w.run(n1, "a"), w.run(n2, "resolver")
	stop, err := testdns.Serve(resolver.NS, netip.IPv6Unspecified(), func(rw dns.ResponseWriter, m *dns.Msg) {
		_ = rw.WriteMsg(new(dns.Msg).SetRcode(m, dns.RcodeNameError))
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	w.policy(n2, "names", `{"endpointSelector": {"matchLabels": {"app": "a"}}, "egress": [{"toEndpoints": [{"matchLabels": {"app": "resolver"}}],
		"toPorts": [{"ports": [{"port": "53", "protocol": "ANY"}], "rules": {"dns": [{"matchPattern": "*.example"}]}}]}]}`)
	ask := func(at netip.AddrPort, dial func(context.Context, netip.AddrPort) (net.Conn, error), name string, want int) error {
		conn, err := dial(t.Context(), at)
		if err != nil {
			return err
		}
		defer conn.Close()
		c := &dns.Conn{Conn: conn}
		_ = c.SetDeadline(time.Now().Add(2 * time.Second))
		if err := c.WriteMsg(new(dns.Msg).SetQuestion(name, dns.TypeA)); err != nil {
			return err
		}
		m, err := c.ReadMsg()
		if err == nil && m.Rcode != want {
			err = fmt.Errorf("the answer is %s, want %s", dns.RcodeToString[m.Rcode], dns.RcodeToString[want])
		}
		return err
	}
	for _, addr := range resolver.addrs {
		at := netip.AddrPortFrom(addr, 53)
		for network, dial := range map[string]func(context.Context, netip.AddrPort) (net.Conn, error){"UDP": a.DialUDP, "TCP": a.DialTCP} {
			// The server answers that no name exists. The proxy refuses names that no rule allows.
			w.Eventually("a name that may be asked for, by "+network+" at "+at.String(), func(context.Context) error { return ask(at, dial, "www.example.", dns.RcodeNameError) })
			w.Eventually("another name, by "+network+" at "+at.String(), func(context.Context) error { return ask(at, dial, "www.test.", dns.RcodeRefused) })
		}
	}
}

// HTTP rules must work between nodes, for the server and for the client.
func TestRequestsOfAnotherNode(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"tunnel", "native"} {
		t.Run(mode, func(t *testing.T) { requestsOfAnotherNode(t, "--routing-mode="+mode) })
	}
}

func requestsOfAnotherNode(t *testing.T, mode string) {
	w := found(t, mode)
	n1, n2 := w.nodes[0], w.join("n2", mode)
	a, api := w.run(n1, "a"), w.run(n2, "api")
	if mode == native {
		w.routes(n1, n2, true)
		w.routes(n2, n1, true)
	}
	w.serveHTTP(api)
	for _, policy := range []string{`"app": "api"}}, "ingress"`, `"app": "a"}}, "egress"`} {
		w.policy(n1, "requests", `{"endpointSelector": {"matchLabels": {`+policy+`: `+onlyPublic+`}`)
		w.reachesOnlyPublic(policy, a, api)
		w.explainsDenial(a, api)
	}
}

// onlyPublic are rules that allow one path of serveHTTP.
const onlyPublic = `[{"toPorts": [{"ports": [{"port": "8080", "protocol": "TCP"}], "rules": {"http": [{"path": "/public"}]}}]}]`

// serveHTTP answers all requests to port 8080 of a container.
func (w *testCluster) serveHTTP(api *container) {
	w.Helper()
	w.Serve(w.Listen(api.NS, "tcp", ":8080"), func(http.ResponseWriter, *http.Request) {})
}

// reachesOnlyPublic waits until the rules onlyPublic are in force between two containers.
func (w *testCluster) reachesOnlyPublic(what string, from, api *container) {
	w.Helper()
	ask := func(at netip.AddrPort, path string, want int) error {
		c, err := from.DialTCP(w.Context(), at)
		if err != nil {
			return err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(2 * time.Second))
		if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: api\r\n\r\n", path); err != nil {
			return err
		}
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return err
		}
		defer r.Body.Close()
		if r.StatusCode != want {
			return fmt.Errorf("%s gets %s, want %d", path, r.Status, want)
		}
		return nil
	}
	for _, addr := range api.addrs {
		at := netip.AddrPortFrom(addr, 8080)
		w.Eventually(what+", at "+at.String(), func(context.Context) error {
			return errors.Join(ask(at, "/public", 200), ask(at, "/secret", 403))
		})
	}
}
