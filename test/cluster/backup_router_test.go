package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// Each node has a main router and a backup. When one node loses its main link, the other one gets its packets from the backup.
func TestBackupRouter(t *testing.T) {
	t.Parallel()
	f, w := fmt.Sprintf, newTestCluster(t)
	routers := []*testns.NS{w.NewHost("t-main-router"), w.NewHost("t-backup-router")}
	w.Wire(routers[0], "peer", routers[1], "peer")
	for i, router := range routers {
		w.Sh(router, "cd /proc/sys/net/ipv4; echo 1 >ip_forward; for f in conf/*/rp_filter; do echo 0 >$f; done")
		w.Exec(router, "nft", "table ip native { chain forward { type filter hook forward priority 0; udp dport 8472 drop; }; }")
		w.IP(router, "link set peer up", f("address add 172.16.0.%d/30 dev peer", i+1), f("route add default via 172.16.0.%d", 2-i))
	}
	var pods []*testns.NS
	for n := 1; n <= 2; n++ {
		m := w.AddUnwired(f("n%d", n))
		w.IP(m.NS, f("address add 203.0.113.%d/32 dev lo", n))
		for i, router := range routers {
			link := f("172.16.%d%d", n, i)
			w.Wire(router, f("to%d", n), m.NS, f("eth%d", i))
			w.IP(m.NS, f("link set eth%d up", i), f("address add %s.2/30 dev eth%d", link, i),
				f("route add default via %s.1 src 203.0.113.%d metric %d", link, n, 100+i))
			w.IP(router, f("link set to%d up", n), f("address add %s.1/30 dev to%d", link, n),
				f("route add 203.0.113.%d via %s.2", n, link), f("route add 10.244.%d.0/24 via %s.2", n, link))
		}
		flags := []string{
			native, "--auto-direct-node-routes=false", "--enable-ipv6=false", f("--node-ip=203.0.113.%d", n), f("--ipv4-range=10.244.%d.0/24", n),
		}
		if n == 2 {
			flags = append(flags, w.invitation()...)
		}
		w.nodes = append(w.nodes, m)
		w.Start(m, flags...)
		pods = append(pods, w.Connect(m, f("pod%d", n), "pod", f("--address=10.244.%d.9", n)).NS)
	}
	server, err := pods[1].EchoTCP(netip.MustParseAddrPort("10.244.2.9:80"))
	w.Must(err)
	defer server.Close()
	connects := func(context.Context) error { return pods[0].ExchangeTCP(server.Addr(), time.Second) }
	w.Eventually("through the main router", connects)

	w.IP(w.nodes[0].NS, "link set eth0 down")
	w.IP(routers[0], "link set to1 down")
	w.Eventually("through the backup", connects)
}
