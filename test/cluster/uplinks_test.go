package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// rack has two nodes with equal routes (ECMP) and their addresses on the loopback. n1 has two links to the router. n2
// has one link, on which the router has two interfaces. All hash addresses and ports.
//
//	n1 eth1 ---- to1 router eth0 ---+
//	   eth2 ---- to2        second -+- switch -- eth0 n2
//	     client ---- out
type rack struct {
	*testCluster
	n1, n2         *testcluster.Machine
	router, client *testns.NS
	a, b           *container // on n1 and n2
}

const hashPorts = `cd /proc/sys/net
	for v in 4 6; do
		echo 1 >ipv$v/fib_multipath_hash_policy
		echo 1 >ipv$v/conf/all/ignore_routes_with_linkdown; echo 1 >ipv$v/conf/default/ignore_routes_with_linkdown
	done
	echo 1 >ipv4/conf/all/arp_ignore; echo 0 >ipv6/conf/default/accept_dad`

func newRack(t *testing.T, flags ...string) *rack {
	r := &rack{testCluster: newTestCluster(t)}
	r.n1, r.n2 = r.machine("n1"), r.machine("n2")
	router := r.AddMachine("router")
	r.router, r.client = router.NS, r.NewHost("client")
	r.Must(router.Forward())
	for _, ns := range []*testns.NS{r.n1.NS, r.n2.NS, r.router} {
		r.Sh(ns, hashPorts)
	}
	r.IP(r.n1.NS, "link delete eth0")
	r.Wire(r.n1.NS, "eth1", r.router, "to1")
	r.Wire(r.n1.NS, "eth2", r.router, "to2")
	r.Wire(r.router, "second", r.Switch(), "second")
	r.Wire(r.router, "out", r.client, "eth0")
	r.IP(r.Switch(), "link set second up master "+demo.LANBridge)
	r.address(r.router, map[string]string{"to1": "1.1", "to2": "2.1", "eth0": "3.1", "second": "3.3", "out": "4.1"})
	r.address(r.n1.NS, map[string]string{"eth1": "1.2", "eth2": "2.2"})
	r.address(r.n2.NS, map[string]string{"eth0": "3.2"})
	r.address(r.client, map[string]string{"eth0": "4.2"})
	r.IP(r.n1.NS, "address add 203.0.113.1/32 dev lo")
	r.IP(r.n2.NS, "address add 203.0.113.2/32 dev lo")
	r.route(r.client, "0.0.0.0/0", "::/0", "4.1 eth0")
	r.route(r.n1.NS, "0.0.0.0/0 src 203.0.113.1", "::/0", "1.1 eth1", "2.1 eth2")
	r.route(r.n2.NS, "0.0.0.0/0 src 203.0.113.2", "::/0", "3.1 eth0", "3.3 eth0")
	for i, hops := range [][]string{{"1.2 to1", "2.2 to2"}, {"3.2 eth0", "3.2 second"}} {
		m := r.nodes[i]
		m.Addr = netip.AddrFrom4([4]byte{203, 0, 113, byte(i + 1)})
		v4, v6 := fmt.Sprintf("10.8.%d.0/24", i), fmt.Sprintf("fd00:8:%d::/64", i)
		r.route(r.router, m.Addr.String(), "", hops...)
		r.route(r.router, v4, v6, hops...)
		args := append([]string{"--node-ip", m.Addr.String(), "--ipv4-range", v4, "--ipv6-range", v6, "--bpf-lb-sock=false"}, flags...)
		if m == r.n2 {
			args = append(args, r.invitation()...)
		}
		r.Start(m, args...)
	}
	r.a, r.b = r.run(r.n1, "a"), r.run(r.n2, "b")
	r.speaks("the containers", r.a.NS, r.b.addrs...)
	return r
}

// rackAddrs returns the IPv4 and the IPv6 address for NETWORK.HOST.
func rackAddrs(short string) (v4, v6 string) {
	return "172.16." + short, "2001:db8:" + strings.Replace(short, ".", "::", 1)
}

func (r *rack) address(ns *testns.NS, ofLinks map[string]string) {
	for link, short := range ofLinks {
		v4, v6 := rackAddrs(short)
		r.IPBatch(ns, "address flush dev "+link+" scope global", "address add "+v4+"/24 dev "+link,
			"address add "+v6+"/64 nodad dev "+link, "link set "+link+" up")
	}
}

// route adds a route of each family. A hop is "NETWORK.HOST LINK".
func (r *rack) route(ns *testns.NS, to4, to6 string, hops ...string) {
	var via4, via6 string
	for _, hop := range hops {
		short, link, _ := strings.Cut(hop, " ")
		v4, v6 := rackAddrs(short)
		via4 += " nexthop via " + v4 + " dev " + link
		via6 += " nexthop via " + v6 + " dev " + link
	}
	r.IP(ns, "route add "+to4+via4)
	if to6 != "" {
		r.IP(ns, "route add "+to6+via6)
	}
}

// received returns the bytes that each interface of the router has got.
func (r *rack) received() map[string]int {
	var links []struct {
		Ifname  string
		Stats64 struct{ RX struct{ Bytes int } }
	}
	r.Must(json.Unmarshal([]byte(r.IP(r.router, "-j -s link")), &links))
	all := map[string]int{}
	for _, l := range links {
		all[l.Ifname] = l.Stats64.RX.Bytes
	}
	return all
}

// spreads opens many connections, and checks that all work, and that each of the router's links gets several.
func (r *rack) spreads(from *testns.NS, to netip.AddrPort, links ...string) {
	r.Helper()
	const flows, size = 40, 100_000
	before := r.received()
	for i := range flows {
		if err := sendBackWithin(r.Context(), time.Minute, from.DialTCP, to, size); err != nil {
			r.Fatalf("connection %d to %s: %v", i, to, err)
		}
	}
	after := r.received()
	for _, link := range links {
		if got := after[link] - before[link]; got < 3*size {
			r.Errorf("%d connections to %s: the router's %s got %d bytes, which is less than three of them", flows, to, link, got)
		}
	}
}

// followsHost checks that each datagram of a leaves n1 by the link that the host's routing names for it.
func (r *rack) followsHost() {
	const size = 1000
	for i := range 20 {
		to := netip.AddrPortFrom(r.b.addrs[0], 80)
		conn, err := r.a.DialUDP(r.Context(), to)
		r.Must(err)
		from := netip.MustParseAddrPort(conn.LocalAddr().String())
		route := r.IP(r.n1.NS, fmt.Sprintf("route get %s from %s iif lo ipproto udp sport %d dport 80", to.Addr(), from.Addr(), from.Port()))
		want := map[bool]string{true: "to1", false: "to2"}[strings.Contains(route, "dev eth1")]
		before := r.received()
		for range 50 {
			r.Must(exchangeOn(conn, size))
		}
		if got := r.received()[want] - before[want]; got < 50*size {
			r.Errorf("flow %d: the router's %s got %d bytes of it, but the host says: %s", i, want, got, route)
		}
		r.Must(conn.Close())
	}
}

// exchangeOn sends bytes to an echo server, and reads them.
func exchangeOn(conn net.Conn, size int) error {
	_, err := conn.Write(make([]byte, size))
	err = errors.Join(err, conn.SetReadDeadline(time.Now().Add(time.Minute)))
	for got := 0; got < size && err == nil; {
		var n int
		n, err = conn.Read(make([]byte, size))
		got += n
	}
	return err
}

func TestTwoUplinks(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"native": {native, "--auto-direct-node-routes=false"}, "tunnel": {"--enable-bpf-masquerade"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRack(t, flags...)
			r.Echo(r.n2.NS, 80, r.n2.Addr)
			r.Apply(r.n1, "service", `{apiVersion: v1, kind: Service, metadata: {name: b}, `+
				`spec: {type: NodePort, selector: {app: b}, ports: [{port: 80, nodePort: 30080}]}}`)
			r.equal()
			r.policy(r.n1, "known",
				`{"endpointSelector": {"matchLabels": {"app": "a"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "b"}}]}]}`)
			r.Eventually("the service", func(context.Context) error {
				return r.client.ExchangeTCP(netip.AddrPortFrom(r.n1.Addr, 30080), time.Second)
			})
			for i := range r.a.addrs {
				r.spreads(r.a.NS, netip.AddrPortFrom(r.b.addrs[i], 80), "to1", "to2", "eth0", "second")
				r.spreads(r.b.NS, netip.AddrPortFrom(r.a.addrs[i], 80), "to1", "to2", "eth0", "second")
			}
			r.spreads(r.a.NS, netip.AddrPortFrom(r.n2.Addr, 80))
			r.spreads(r.client, netip.AddrPortFrom(r.n1.Addr, 30080), "to1", "to2")
			r.spreads(r.client, netip.AddrPortFrom(r.n2.Addr, 30080), "eth0", "second")
			if name == "native" {
				r.followsHost()
				r.refusesStrangers()
			}
			r.losesUplink()
		})
	}
}

// refusesStrangers forges a container's address: at the routers' link, and as a router to which only a wider route leads.
func (r *rack) refusesStrangers() {
	stranger := r.AddMachine("stranger")
	r.IP(stranger.NS, "address add 172.16.3.9/24 dev eth0")
	r.IP(r.n2.NS, "route add 203.0.113.0/24 nexthop via 172.16.3.1 nexthop via 172.16.3.3", "route add 203.0.0.0/16 via 172.16.3.9")
	r.Must(r.n2.NS.Ping(netip.MustParseAddr("172.16.3.9"), time.Minute))
	r.dropped(r.n2, "source of another node", func() error {
		return sendAs(stranger.NS, netip.AddrPortFrom(r.a.addrs[0], 0), r.b.addrs[0], netip.MustParseAddr("172.16.3.2"))
	})
}

// losesUplink cuts one link of n1 while no agent runs. All connections must continue.
func (r *rack) losesUplink() {
	var conns []net.Conn
	outside := netip.MustParseAddr("172.16.4.2")
	r.Echo(r.client, 80, outside)
	servers := append([]netip.Addr{outside, r.n2.Addr}, r.b.addrs...)
	for i := range 60 {
		conn, err := r.a.DialTCP(r.Context(), netip.AddrPortFrom(servers[i%len(servers)], 80))
		r.Must(err)
		r.Cleanup(func() { _ = conn.Close() })
		r.Must(exchangeOn(conn, 5000))
		conns = append(conns, conn)
	}
	for _, m := range r.nodes {
		m.Agent.Kill()
	}
	r.IP(r.router, "link set to1 down")
	for _, conn := range conns {
		r.Must(exchangeOn(conn, 5000))
	}
}

// A long datagram reaches a backend with a lower MTU through another node, whose fragments are too long for it at first.
func TestBackendWithLowerMTU(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere())
	c := s.run(s.nodes[1], "small", "--labels", "site=yes", "--mtu", "1400")
	s.tellWho(c.NS, c.addrs...)
	s.publish("")
	for _, service := range siteAddrs {
		for _, size := range []int{3000, 1340, 1353, 1400} {
			s.IP(s.client, "route flush cache", "-6 route flush cache")
			s.Eventually(fmt.Sprint(size, " bytes to ", service), func(ctx context.Context) error {
				_, err := s.ask(ctx, netip.AddrPortFrom(service, whoPort), size)
				return err
			})
		}
	}
}
