//go:build guest

package cluster

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// shout sends the secret to some addresses, from a source address if that is valid. Nobody has to answer.
func (w *testCluster) shout(ns *testns.NS, from netip.Addr, to ...netip.Addr) {
	w.Helper()
	for _, a := range to {
		err := ns.Do(func() error {
			c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0)))
			if err != nil {
				return err
			}
			_, _ = c.WriteToUDPAddrPort([]byte(secret), netip.AddrPortFrom(a, 81)) // the kernel may refuse to send it
			return c.Close()
		})
		w.Must(err)
	}
}

// exchangesLong sends messages that fit into a packet of the link but not of the tunnel, and longer ones.
func (w *testCluster) exchangesLong(from *testns.NS, at netip.AddrPort) {
	w.Helper()
	tcp, err := from.DialTCP(w.Context(), at)
	w.Must(err)
	udp, err := from.DialUDP(w.Context(), at)
	w.Must(err)
	for _, c := range []net.Conn{tcp, udp} {
		w.exchangesOn(c)
	}
}

// exchangesOn does that on a connection, and closes it. No datagram may be lost.
func (w *testCluster) exchangesOn(c net.Conn) {
	w.Helper()
	defer c.Close()
	for _, times := range []int{1, 40, 41, 300} { // of 35 bytes
		if err := testns.RoundTrip(c, strings.Repeat(secret, times), 20*time.Second); err != nil {
			w.Errorf("%d bytes by %s to %s: %v", times*len(secret), c.RemoteAddr().Network(), c.RemoteAddr(), err)
		}
	}
}

// keepsItsMTU fails the test if a node has learned a lower MTU for another node. Its frames would not fit any more.
func (w *testCluster) keepsItsMTU(from, to *testcluster.Machine) {
	w.Helper()
	if route, err := from.NS.Output(w.Context(), "ip", "route", "get", to.Addr.String()); err != nil || strings.Contains(route, "mtu") {
		w.Errorf("the route from %s to %s: %v: %s", from.Name, to.Name, err, route)
	}
}

// heard fails the test if somebody in the network has read something since the last call.
func (w *testCluster) heard(e *testcluster.Eavesdropper, when string) {
	w.Helper()
	time.Sleep(silence)
	if err := e.Overheard(); err != nil {
		w.Errorf("%s: %v", when, err)
	}
	w.Log(when)
}

// With --encrypt-node and strict mode, all between the hosts and containers of two nodes is encrypted or dropped:
// at each address, while keys are missing, and after a removal. Policy knows the senders as without encryption.
func TestIPsecCoversNodes(t *testing.T) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	own := map[*testcluster.Machine][]netip.Addr{
		n1: {netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("2001:db8:5::1")},
		n2: {netip.MustParseAddr("198.51.100.2"), netip.MustParseAddr("2001:db8:5::2")},
	}
	for m, more := range own {
		w.bringUp(m.NS, demo.LANUplink, more)
		own[m] = append(more, m.Addr)
	}
	e := w.eavesdrop(n1)
	flags := func(m *testcluster.Machine) []string {
		return append(w.keyFile(m, 1), "--encrypt-node", "--enable-encryption-strict-mode",
			"--bpf-lb-sock=false", "--cluster-address", m.Addr.String()+":4747")
	}
	w.Start(n1, flags(n1)...)
	w.Start(n2, append(w.invitation(), flags(n2)...)...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.Echo(n2.NS, 80, own[n2]...)
	w.explainLosses(a.NS, b.NS, n1.NS, n2.NS)
	w.nodePort("b", 30080)
	w.IP(n1.NS, "route replace default via "+n2.Addr.String()) // what has no route of its own shows in the network
	w.speaks("a to b", a.NS, b.addrs...)
	e.Forbid(open)

	for _, from := range []*testns.NS{n1.NS, a.NS} {
		w.speaks("to n2", from, own[n2]...)
		for _, to := range own[n2] {
			w.exchangesLong(from, netip.AddrPortFrom(to, 80))
		}
		w.heard(e, "from "+from.Name()+" to each address of n2")
	}
	w.answersAt(n1.NS, netip.AddrPortFrom(n2.Addr, 30080), 100)
	w.exchangesLong(n1.NS, netip.AddrPortFrom(n2.Addr, 30080))
	w.keepsItsMTU(n1, n2)
	w.keepsItsMTU(n2, n1)
	w.heard(e, "at a node port")

	w.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["remote-node"]}]}`)
	w.speaks("n1, which may", n1.NS, n2.Addr)
	if err := a.ExchangeTCP(netip.AddrPortFrom(n2.Addr, 80), 3*time.Second); err == nil {
		t.Error("a container passes for its node")
	}

	w.forges(n2, n1)
	_ = e.Overheard() // the forged packets

	n2.Agent.Kill()
	w.IP(n2.NS, "xfrm policy flush")
	for _, from := range []*testns.NS{n2.NS, b.NS} {
		w.shout(from, netip.Addr{}, append(a.addrs, own[n1]...)...)
	}
	w.heard(e, "while n2 has no policies of IPsec")
	w.Varve(n1, "encrypt", "rotate", "--now")
	w.checkSays(n1, "encryption", false, "nothing is sent to n2")
	for _, from := range []*testns.NS{n1.NS, a.NS} {
		w.shout(from, netip.Addr{}, append(b.addrs, own[n2]...)...)
	}
	w.heard(e, "while n2 has no keys")
	out, _ := n1.Varve(w.Context(), "audit", "why", "--from", "a", "--to", "b", "--port", "80", "-o", "json")
	if !strings.Contains(out, "not-encrypted") {
		t.Errorf("the audit does not know of the drops: %s", out)
	}

	w.Varve(n1, "node", "remove", "n2")
	w.checkSays(n1, "encryption", true, "IPsec to 0 addresses of other nodes; packets for")
	for _, from := range []*testns.NS{n1.NS, a.NS} {
		w.shout(from, netip.Addr{}, append(b.addrs, own[n2]...)...)
	}
	w.heard(e, "after n2 is removed")
}

// forges has a stranger send clear text in the name of a node. It must not arrive at another node.
func (w *testCluster) forges(as, to *testcluster.Machine) {
	w.Helper()
	stranger, err := w.Add("stranger")
	if err == nil { // so that it does not take the address away from the node
		err = stranger.NS.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_announce", []byte("2"), 0) })
	}
	if err == nil {
		err = stranger.NS.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_ignore", []byte("1"), 0) })
	}
	var in net.PacketConn
	if err == nil {
		err = to.NS.Do(func() (err error) {
			in, err = new(net.ListenConfig).ListenPacket(w.Context(), "udp4", ":81")
			return err
		})
	}
	w.Must(err)
	defer in.Close()
	w.Varve(to, "policy", "delete", "nodes")
	w.IP(stranger.NS, "address add "+as.Addr.String()+"/32 dev lo")
	// The stranger's own datagram follows the forged one, and shows that the way is open.
	w.Eventually("a datagram of the stranger", func(context.Context) error {
		w.shout(stranger.NS, as.Addr, to.Addr)
		w.shout(stranger.NS, stranger.Addr, to.Addr)
		_ = in.SetReadDeadline(time.Now().Add(time.Second))
		for {
			_, from, err := in.ReadFrom(make([]byte, 100))
			if err != nil || strings.HasPrefix(from.String(), stranger.Addr.String()+":") {
				return err
			}
			w.Errorf("%s has accepted clear text from %s", to.Name, from)
		}
	})
	w.IP(stranger.NS, "address delete "+as.Addr.String()+"/32 dev lo")
}
