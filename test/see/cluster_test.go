package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// plan lists the workloads with their nodes, and the connections that each opens again and again.
const plan = `
n1 edge/gateway shop/frontend:8080 shop/images:8080 edge/auth:8443 payments/webhooks:8080
n1 edge/auth
n1 shop/frontend shop/cart:8080 shop/backend:8080 shop/search:8080
n1 shop/search shop/catalog:8080 stats.example:443
n1 shop/catalog shop/cache:6379
n1 shop/images
n1 shop/cart shop/cache:6379 shop/queue:5672
n1 shop/backend shop/db:5432 shop/cache:6379 shop/queue:5672 payments/api:8443
n1 shop/mailer shop/db:5432 shop/queue:5672 mail.example:443
n1 shop/cache
n1 shop/db
n1 shop/queue
n1 payments/api payments/ledger:8080 payments/fraud:8080 cardpay.example:443
n1 payments/webhooks payments/api:8443
n1 payments/fraud
n1 payments/ledger payments/ledger-db:5432
n1 payments/ledger-db
n2 analytics/events analytics/stream:9092
n2 analytics/stream analytics/warehouse:9000
n2 analytics/reports analytics/warehouse:9000
n2 analytics/warehouse
n2 platform/prometheus platform/alerts:9093
n2 platform/grafana platform/prometheus:9090 platform/logs:3100
n2 platform/alerts mail.example:443
n2 platform/logs
`

var more = flag.Int("more", 0, "how many workloads the cluster has beside the 25 of its plan")

// teams returns the plan of further workloads. In each namespace they form a tree, which uses the shop's queue.
func teams(workloads int) string {
	var out strings.Builder
	size := min(len(names), max(1, workloads/3))
	for i := range workloads {
		team, at := i/size, i%size
		fmt.Fprintf(&out, "n%d team-%02d/%s", 1+i%2, team, names[at])
		for to := 3*at + 1; to <= 3*at+3 && to < size && team*size+to < workloads; to++ {
			fmt.Fprintf(&out, " team-%02d/%s:%d", team, names[to], ports[to%len(ports)])
		}
		if at == 1 && team%2 == 0 {
			out.WriteString(" shop/queue:5672")
		} else if at == 2 && team > 0 {
			fmt.Fprintf(&out, " team-%02d/web:8080", team/3)
		}
		out.WriteString("\n")
	}
	return out.String()
}

// metrics are the settings with which Prometheus can read the agents' metrics (see -stay).
var metrics = []string{"--prometheus-serve-addr=:9962", "--dns-prometheus-serve-addr=:9963"}

// liveCluster is a cluster whose workloads connect to each other again and again.
type liveCluster struct {
	*testcluster.Kit
	nodes map[string]*testcluster.Machine
	homes map[string]*testns.NS // network namespaces of the workloads
	addrs map[string]netip.Addr
	talks sync.WaitGroup
	// observed has the flows of a Hubble client that started before n2 joined.
	observed *observation
}

// Addresses outside of the cluster, at the same switch.
var (
	resolver = netip.MustParseAddr("192.0.2.200")
	others   = map[string]netip.Addr{
		"cardpay.example.": netip.MustParseAddr("192.0.2.201"),
		"mail.example.":    netip.MustParseAddr("192.0.2.202"),
		"stats.example.":   netip.MustParseAddr("192.0.2.203"),
	}
)

func newLiveCluster(t *testing.T, binary string) *liveCluster {
	t.Helper()
	w := &liveCluster{
		Kit:   testcluster.NewKitOf(t, binary),
		nodes: map[string]*testcluster.Machine{},
		homes: map[string]*testns.NS{},
		addrs: map[string]netip.Addr{},
	}
	w.Patience = patience
	w.Settings = testcluster.BusyMachine
	return w
}

func openTown(t *testing.T, binary string) *liveCluster {
	t.Helper()
	w := newLiveCluster(t, binary)
	w.outside(w.Switch())
	n1 := w.machine("n1")
	w.Start(n1, append(metrics, "--cluster-name", "ams", "--ui-serve-addr", n1.Addr.String()+":12000")...)
	w.observed = w.observe(w.nodes["n1"].Socket())
	w.Start(w.machine("n2"), append(metrics, w.Invitation(n1)...)...)
	for _, policy := range []string{"names", "db", "pci-zone"} {
		w.apply(policy)
	}
	w.settle()
	return w
}

func (w *liveCluster) machine(name string) *testcluster.Machine {
	w.Helper()
	m := w.AddMachine(name)
	w.nodes[name] = m
	return m
}

func (w *liveCluster) apply(policy string) {
	w.Helper()
	w.Varve(w.nodes["n1"], "policy", "apply", "-f", "testdata/"+policy+".yaml")
}

// outside starts a DNS server and other servers outside of the cluster.
func (w *liveCluster) outside(hub *testns.NS) {
	w.Helper()
	w.Exec(hub, "sh", "-c", "ip link set lo up; for a in 200 201 202 203; do ip address add 192.0.2.$a/24 dev switch; done")
	for _, addr := range others {
		w.EchoTCP(hub, 443, addr)
	}
	var conn net.PacketConn
	err := hub.Do(func() (err error) {
		conn, err = net.ListenPacket("udp", netip.AddrPortFrom(resolver, 53).String()) //nolint:noctx // only binds a socket
		return err
	})
	w.Must(err)
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(to dns.ResponseWriter, q *dns.Msg) {
		answer := new(dns.Msg).SetReply(q)
		if addr, ok := others[q.Question[0].Name]; ok && q.Question[0].Qtype == dns.TypeA {
			answer.Answer = append(answer.Answer, &dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 600}, A: addr.AsSlice()})
		}
		_ = to.WriteMsg(answer)
	})}
	go func() { _ = server.ActivateAndServe() }()
	w.Cleanup(func() { _ = server.Shutdown() })
}

// settle connects all workloads, and starts their connections.
func (w *liveCluster) settle() {
	w.Helper()
	type call struct{ from, to, port string }
	var calls []call
	ports := map[string]bool{}
	for line := range strings.Lines(strings.TrimSpace(plan + teams(*more))) {
		words := strings.Fields(line)
		node, name := words[0], words[1]
		home := w.NewNS(filepath.Base(name))
		w.homes[name] = home
		_, short, _ := strings.Cut(name, "/")
		labels := "app=" + short
		if name == "shop/backend" || name == "shop/mailer" {
			labels += ",tier=core"
		}
		if out, err := w.nodes[node].Varve(w.Context(), "endpoint", "add", name, "--netns", home.Path(), "--labels", labels); err != nil {
			w.Fatal(out, err)
		}
		addrs := w.Exec(home, "ip", "-4", "-o", "address", "show", "dev", "eth0")
		w.addrs[name] = netip.MustParsePrefix(strings.Fields(addrs)[3]).Addr()
		for _, to := range words[2:] {
			to, port, _ := strings.Cut(to, ":")
			calls = append(calls, call{name, to, port})
			ports[to+":"+port] = true
		}
	}
	for service := range ports {
		name, port, _ := strings.Cut(service, ":")
		if home := w.homes[name]; home != nil {
			at := netip.MustParseAddrPort(w.addrs[name].String() + ":" + port)
			w.EchoTCP(home, at.Port(), at.Addr())
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	for i, c := range calls {
		w.talks.Go(func() { w.talk(ctx, c.from, c.to, c.port, time.Duration(300+i*137%1500)*time.Millisecond) })
	}
	w.Cleanup(func() { stop(); w.talks.Wait() })
}

// talk opens connections until the test ends.
func (w *liveCluster) talk(ctx context.Context, from, to, port string, every time.Duration) {
	home, addr := w.homes[from], w.addrs[to]
	for t := time.NewTicker(every); ; {
		if w.homes[to] == nil {
			addr = w.ask(ctx, home, to)
		}
		if addr.IsValid() {
			ending, cancel := context.WithTimeout(ctx, time.Second)
			if c, err := home.DialTCP(ending, netip.MustParseAddrPort(addr.String()+":"+port)); err == nil {
				_ = c.Close()
			}
			cancel()
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
}

// ask looks up a name, like a resolver library.
func (w *liveCluster) ask(ctx context.Context, home *testns.NS, name string) (addr netip.Addr) {
	c, err := home.DialUDP(ctx, netip.AddrPortFrom(resolver, 53))
	if err != nil {
		return addr
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(2 * time.Second))
	conn := &dns.Conn{Conn: c}
	if err := conn.WriteMsg(new(dns.Msg).SetQuestion(name+".", dns.TypeA)); err != nil {
		return addr
	}
	if answer, err := conn.ReadMsg(); err == nil && len(answer.Answer) > 0 {
		addr, _ = netip.AddrFromSlice(answer.Answer[0].(*dns.A).A.To4())
	}
	return addr
}
