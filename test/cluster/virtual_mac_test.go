package cluster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// A router with VRRP answers ARP with a virtual MAC address, and sends from that of its port.
//
//	n1 eth0 ---- to1 router first --+
//	                        second -+- switch -- eth0 n2, stranger
func TestGatewayWithAVirtualMAC(t *testing.T) {
	t.Parallel()
	r := &rack{testCluster: newTestCluster(t)}
	r.n1, r.n2 = r.machine("n1"), r.machine("n2")
	router := r.AddUnwired("router")
	r.router = router.NS
	r.Must(router.Forward())
	r.IP(r.n1.NS, "link delete eth0")
	r.Wire(r.n1.NS, "eth0", r.router, "to1")
	for _, port := range []string{"first", "second"} {
		r.Wire(r.router, port, r.Switch(), port)
		r.IP(r.Switch(), "link set "+port+" up master "+demo.LANBridge)
	}
	r.Sh(r.router, "cd /proc/sys/net/ipv4/conf; echo 1 >all/arp_ignore; for f in */rp_filter; do echo 0 >$f; done")
	r.address(r.router, map[string]string{"to1": "1.2", "first": "2.2", "second": "2.3"})
	for i, port := range []string{"to1", "first"} {
		v4, v6 := rackAddrs(fmt.Sprint(i+1, ".1"))
		r.IPBatch(r.router, fmt.Sprintf("link add vrrp%d link %s address 00:00:5e:00:01:0%[1]d up type macvlan mode private", i+1, port),
			fmt.Sprintf("address add %s/32 dev vrrp%d", v4, i+1), fmt.Sprintf("address add %s/128 nodad dev vrrp%d", v6, i+1))
	}
	sendsBy := func(n int, port string) {
		v4, v6 := rackAddrs(fmt.Sprint(n, ".10"))
		r.IPBatch(r.router, fmt.Sprintf("route replace %s dev %s", v4, port),
			fmt.Sprintf("route replace 10.8.%d.0/24 via %s dev %s", n, v4, port),
			fmt.Sprintf("route replace fd00:8:%d::/64 via %s dev %s", n, v6, port))
	}
	for i, m := range r.nodes {
		n := i + 1
		r.address(m.NS, map[string]string{"eth0": fmt.Sprint(n, ".10")})
		r.route(m.NS, "0.0.0.0/0", "::/0", fmt.Sprint(n, ".1 eth0"))
		r.IP(m.NS, fmt.Sprintf("neighbour replace 2001:db8:%d::1 dev eth0 lladdr 00:00:5e:00:01:0%[1]d", n))
		sendsBy(n, []string{"to1", "first"}[i])
		m.Addr = netip.AddrFrom4([4]byte{172, 16, byte(n), 10})
		args := []string{
			native, "--auto-direct-node-routes=false", "--bpf-lb-sock=false",
			"--ipv4-range", fmt.Sprintf("10.8.%d.0/24", n), "--ipv6-range", fmt.Sprintf("fd00:8:%d::/64", n),
		}
		if m == r.n2 {
			args = append(args, r.invitation()...)
		}
		r.Start(m, args...)
	}
	r.a, r.b = r.run(r.n1, "a"), r.run(r.n2, "b")
	stranger := r.AddMachine("stranger")
	r.IP(stranger.NS, "address add 172.16.2.9/24 dev eth0")

	r.worksOnlyForRouters("at first", stranger.NS)
	sendsBy(2, "second")
	r.worksOnlyForRouters("after a failover", stranger.NS)
	r.n2.Agent.Kill()
	sendsBy(2, "first")
	r.speaks("without an agent", r.a.NS, r.b.addrs...)
	r.wantNoLogOfChallenges(r.n1)
}

// worksOnlyForRouters checks that the containers connect. A stranger must not pass for one, also after the challenges that it causes.
func (r *rack) worksOnlyForRouters(when string, stranger *testns.NS) {
	r.Helper()
	r.speaks(when, r.a.NS, r.b.addrs...)
	r.speaks(when, r.b.NS, r.a.addrs...)
	for range 3 {
		r.dropped(r.n2, "source of another node", func() error {
			return sendAs(stranger, netip.AddrPortFrom(r.a.addrs[0], 0), r.b.addrs[0], r.n2.Addr)
		})
	}
}

func (r *rack) wantNoLogOfChallenges(m *testcluster.Machine) {
	if log := m.Agent.Log(); strings.Contains(log, "handshake") {
		r.Errorf("the challenges are in the log of %s:\n%s", m.Name, log)
	}
}
