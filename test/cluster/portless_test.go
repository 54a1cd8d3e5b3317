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

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	protoIPIP, protoGRE, protoESP, protoVRRP = 4, 47, 50, 112

	shortPacket, fragmentedPacket = 100, 4000
	beyondTheRouter               = 1400 // fits the links of the cluster, but not that to the machine far
)

// rawWay is a pair of raw sockets for one protocol. They stay open, so that the sender learns the path's MTU.
type rawWay struct {
	name string
	out  net.Conn
	in   net.PacketConn
	sent int
}

func (e *edge) rawWay(from, to *testns.NS, at netip.Addr, protocol int) *rawWay {
	e.Helper()
	network := fmt.Sprint("ip4:", protocol)
	if at.Is6() {
		network = fmt.Sprint("ip6:", protocol)
	}
	w := &rawWay{name: fmt.Sprintf("protocol %d from %s to %s", protocol, from.Name(), at)}
	e.Must(to.Do(func() (err error) {
		w.in, err = new(net.ListenConfig).ListenPacket(e.Context(), network, at.String())
		return err
	}))
	in := w.in
	e.Cleanup(func() { in.Close() })
	e.Must(from.Do(func() (err error) {
		w.out, err = new(net.Dialer).DialContext(e.Context(), network, at.String())
		return err
	}))
	e.Cleanup(func() { w.out.Close() })
	return w
}

// send sends a packet, and returns an error unless that packet arrives.
func (w *rawWay) send(size int) error {
	w.sent++
	packet := make([]byte, size)
	copy(packet[8:], fmt.Sprint(w.name, w.sent))
	if _, err := w.out.Write(packet); err != nil {
		return err
	}
	if err := w.in.SetReadDeadline(time.Now().Add(silence)); err != nil {
		return err
	}
	got := make([]byte, 2*fragmentedPacket)
	for {
		n, _, err := w.in.ReadFrom(got)
		if err != nil || string(got[:n]) == string(packet) {
			return err
		}
	}
}

func (e *edge) wantArrival(w *rawWay, size int) {
	e.Helper()
	e.Eventually(fmt.Sprintf("%d bytes of %s", size, w.name), func(context.Context) error { return w.send(size) })
}

func (e *edge) wantNoArrival(w *rawWay) {
	e.Helper()
	if w.send(shortPacket) == nil {
		e.Errorf("%s arrives", w.name)
	}
}

// wantAnswer checks the outcome and a text of `policy verdict` and `audit why`.
func (e *edge) wantAnswer(from, to, protocol, outcome, text string) {
	e.Helper()
	for _, command := range [][]string{{"policy", "verdict"}, {"audit", "why", "-o", "wide"}} {
		out, err := e.n1.Varve(e.Context(), append(command, "--from", from, "--to", to, "--port", protocol)...)
		if !strings.HasPrefix(out, outcome) || !strings.Contains(out, text) {
			e.Error(errors.Join(fmt.Errorf("%s, want %s and %q:\n%s", command, outcome, text, out), err))
		}
	}
}

// Protocols without ports pass between endpoints that no policy selects, and the audits say the same.
func TestProtocolsWithoutPorts(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"tunnel": nil, "native": {native, "--enable-bpf-masquerade"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEdge(t, append(args, "--bpf-lb-sock=false")...)
			if args != nil {
				e.routes(e.n1, e.n2, true)
				e.routes(e.n2, e.n1, true)
			}
			e.equal()
			e.portlessAtNodes()
			e.portlessToTheWorld(args != nil)
			e.portlessAmongContainers()
		})
	}
}

// otherNetwork gives a node a bridge with the ranges 172.N.0.0/16 and fdN::/64, to which the other node has routes.
func (e *edge) otherNetwork(m, other *testcluster.Machine, addrs []netip.Addr, n int) {
	e.Helper()
	e.IP(m.NS, "link add br0 up type bridge",
		fmt.Sprintf("address add 172.%d.0.1/16 dev br0", n), fmt.Sprintf("address add fd%d::1/64 dev br0 nodad", n))
	e.IP(other.NS, fmt.Sprintf("route add 172.%d.0.0/16 via %s", n, addrs[0]), fmt.Sprintf("route add fd%d::/64 via %s", n, addrs[1]))
}

// adoptRouted adopts a container in the network n of otherNetwork. Its addresses end with host.
func (e *edge) adoptRouted(m *testcluster.Machine, name string, n, host int) *container {
	e.Helper()
	addrs := parseAddrs(fmt.Sprintf("172.%d.0.%d", n, host), fmt.Sprintf("fd%d::%d", n, host))
	c := &container{NS: e.NewHost(name), node: m, name: name, addrs: addrs}
	e.IP(m.NS, "link add veth"+name+" up master br0 type veth peer name eth0 netns "+c.Path())
	e.IP(c.NS, "link set eth0 up",
		fmt.Sprintf("address add %s/16 dev eth0", addrs[0]), fmt.Sprintf("address add %s/64 dev eth0 nodad", addrs[1]),
		fmt.Sprintf("route add default via 172.%d.0.1", n), fmt.Sprintf("route add default via fd%d::1", n))
	e.Varve(m, "endpoint", "adopt", name, "--netns", c.Path(), "--labels", "app="+name, "--routed")
	return c
}

func (e *edge) portlessAmongContainers() {
	e.otherNetwork(e.n1, e.n2, n1Addrs, 17)
	e.otherNetwork(e.n2, e.n1, n2Addrs, 18)
	left := e.adoptRouted(e.n1, "left", 17, 2)
	right := e.adoptRouted(e.n1, "right", 17, 3)
	away := e.adoptRouted(e.n2, "away", 18, 2)
	var ofWeb []*rawWay
	for _, pair := range []struct{ from, to *container }{
		{e.near, e.web}, {e.web, e.near}, {e.other, e.web}, {e.web, e.other},
		{left, right}, {right, left}, {left, e.web}, {e.web, left}, {left, away}, {away, left},
	} {
		for _, at := range pair.to.addrs {
			for _, protocol := range []int{protoIPIP, protoGRE, protoESP, protoVRRP} {
				w := e.rawWay(pair.from.NS, pair.to.NS, at, protocol)
				e.wantArrival(w, shortPacket)
				e.wantArrival(w, fragmentedPacket)
				if protocol == protoGRE && (pair.from == e.web || pair.to == e.web) {
					ofWeb = append(ofWeb, w)
				}
			}
		}
	}
	e.wantAnswer("other", "web", "gre", "allowed", "not isolated")
	e.Prints(e.n1, "observe --protocol vrrp", "VRRP", "FORWARDED")

	e.rules(`"ingress": [{"fromEntities": ["all"]}]`)
	for _, w := range ofWeb {
		e.wantNoArrival(w)
	}
	e.wantNoArrival(e.rawWay(e.other.NS, e.web.NS, e.web.addrs[0], 253))
	e.Prints(e.n1, "observe --protocol 253", "protocol closed by policy")
	e.wantAnswer("other", "web", "253/ip", "denied", "protocol closed by policy")
	e.wantAnswer("web", "other", "gre", "denied", "protocol closed by policy")
	if out, _ := e.n1.Varve(e.Context(), "policy", "suggest"); !strings.Contains(out, "use the protocol gre") || strings.Contains(out, "GRE") {
		e.Errorf("policy suggest must warn of GRE, and write no rule for it:\n%s", out)
	}

	e.Varve(e.n1, "endpoint", "config", "web", "PolicyAuditMode=Enabled")
	e.wantArrival(ofWeb[0], shortPacket)
	e.wantAnswer("near", "web", "gre", "", "udit mode")
	e.Varve(e.n1, "endpoint", "config", "web", "PolicyAuditMode=Disabled")
	e.equal()
	e.wantNoArrival(ofWeb[0])

	e.Varve(e.n1, "policy", "delete", "cnp/default/web")
	for _, w := range ofWeb {
		e.wantArrival(w, shortPacket)
	}
}

func (e *edge) portlessAtNodes() {
	for i, own := range n1Addrs {
		e.wantArrival(e.rawWay(e.web.NS, e.n1.NS, own, protoVRRP), fragmentedPacket)
		for _, protocol := range []int{protoIPIP, protoESP} {
			e.wantNoArrival(e.rawWay(e.web.NS, e.n1.NS, own, protocol))
			e.wantNoArrival(e.rawWay(e.web.NS, e.n2.NS, n2Addrs[i], protocol))
		}
		fromHost := e.rawWay(e.n1.NS, e.web.NS, e.web.addrs[i], protoGRE)
		e.wantArrival(fromHost, fragmentedPacket)
		source := netip.MustParseAddr(fromHost.out.LocalAddr().String())
		e.wantArrival(e.rawWay(e.web.NS, e.n1.NS, source, protoGRE), shortPacket)
	}
	e.Prints(e.n1, "observe --protocol ipip", "protocol closed to nodes")
	e.wantAnswer("web", "node:n1", "vrrp", "allowed", "")
	e.wantAnswer("web", "node:n1", "ipip", "denied", "unless the node sends first")
	e.wantAnswer("web", "node:n2", "esp", "denied", "other nodes")
}

func (e *edge) portlessToTheWorld(byPrograms bool) {
	for _, at := range farAddrs {
		w := e.rawWay(e.web.NS, e.far, at, protoESP)
		if byPrograms {
			e.wantNoArrival(w)
		} else {
			e.wantArrival(w, beyondTheRouter)
		}
	}
	if byPrograms {
		e.Prints(e.n1, "observe --protocol esp", "protocol not masqueraded")
		return
	}

	// A masqueraded flow opens nothing in the host firewall, where a tunnel of the host could get the replies.
	e.wantArrival(e.rawWay(e.web.NS, e.far, farAddrs[0], protoVRRP), shortPacket)
	reply := e.rawWay(e.far, e.n1.NS, n1Addrs[0], protoVRRP)
	reply.in = e.rawWay(e.far, e.web.NS, e.web.addrs[0], protoVRRP).in
	e.wantArrival(reply, shortPacket)
	e.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["cluster"]}]}`)
	defer e.Varve(e.n1, "policy", "delete", "ccnp/nodes")
	e.equal()
	e.wantArrival(e.rawWay(e.web.NS, e.far, farAddrs[0], protoVRRP), shortPacket)
	e.wantNoArrival(reply)
}
