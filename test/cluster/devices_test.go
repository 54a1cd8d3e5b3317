package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// stack has the commands of ip that put the interface top on eth0.
type stack []string

// TestStackedInterfaces has the stacks that every kernel has. The one with passthru stands for a synthetic NIC on its virtual function.
func TestStackedInterfaces(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]stack{
		"passthru":            {"link add top link eth0 type macvlan mode passthru"},
		"macvlan":             {"link add top link eth0 type macvlan mode bridge"},
		"macvlan on a bridge": {"link add br0 up type bridge", "link set eth0 master br0", "link add top link br0 type macvlan mode bridge"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s.check(newTestCluster(t))
		})
	}
}

const nodesAdmitCluster = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
 spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]}]}}`

// check moves the address of the second node to top. Under a policy for nodes, all must be as on a plain NIC.
func (s stack) check(w *testCluster) {
	n1, n2, outside := w.machine("n1"), w.machine("n2"), w.AddMachine("outside")
	w.IPBatch(n2.NS, "address flush dev eth0")
	w.IPBatch(n2.NS, s...)
	w.IPBatch(n2.NS, "link set top up", fmt.Sprintf("address add %s/24 dev top", n2.Addr))
	w.Start(n1, "--bpf-lb-sock=false")
	w.Start(n2, append(w.invitation(), "--bpf-lb-sock=false")...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.Echo(n2.NS, 80, n2.Addr)
	w.Echo(outside.NS, 80, outside.Addr)
	w.speaks("the node's port without a policy", outside.NS, n2.Addr)
	w.Apply(n1, "service", `{apiVersion: v1, kind: Service, metadata: {name: b}, spec: {type: NodePort, selector: {app: b},
 ports: [{name: t, port: 80, nodePort: 30080}, {name: u, protocol: UDP, port: 80, nodePort: 30080}]}}`)
	w.Apply(n1, "policy", nodesAdmitCluster)

	works := func(when string) {
		w.Helper()
		w.Eventually(when+": the node's port", func(context.Context) error { return refused(outside.NS, n2.Addr) })
		w.speaks(when+": to the container", a.NS, b.addrs...)
		w.speaks(when+": from the container", b.NS, append(a.addrs, outside.Addr)...)
		w.speaks(when+": from a container to the node", a.NS, n2.Addr)
		w.Eventually(when+": much data", func(ctx context.Context) error { return b.sendMuch(ctx, a) })
		for _, m := range w.nodes {
			to := netip.AddrPortFrom(m.Addr, 30080)
			w.Eventually(when+": TCP to "+to.String(), func(context.Context) error { return outside.NS.ExchangeTCP(to, 2*time.Second) })
			w.Eventually(when+": UDP to "+to.String(), func(context.Context) error { return outside.NS.ExchangeUDP(to, 2*time.Second) })
		}
	}
	works("with the tunnel")
	for _, m := range w.nodes {
		m.Agent.Stop()
		w.Start(m, "--bpf-lb-sock=false", native)
	}
	w.routes(n1, n2, true)
	w.routes(n2, n1, true)
	works("with native routing")

	// The interface below a macvlan also answers ARP for its address, so a neighbour may have that MAC address.
	if strings.Contains(s[0], "eth0 type macvlan mode bridge") {
		mac := strings.Fields(w.IP(n2.NS, "-brief link show eth0"))[2]
		for _, ns := range []*testns.NS{n1.NS, outside.NS} {
			w.IP(ns, fmt.Sprintf("neighbour replace %s dev eth0 lladdr %s", n2.Addr, mac))
		}
		works("at the lower interface")
	}
}

// Azure drops UDP from port 65330.
func TestTunnelAvoidsThePortOfAzure(t *testing.T) {
	t.Parallel()
	const flows = 2000 // 25 of them would have one of the last 206 ports
	w := found(t, "--bpf-lb-sock=false")
	n1, n2 := w.nodes[0], w.join("n2", "--bpf-lb-sock=false")
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.speaks("a to b", a.NS, b.addrs...)
	w.Exec(w.Switch(), "nft", `table bridge azure { counter high {}
 chain between { type filter hook forward priority 0; udp dport 8472 udp sport >= 65330 counter name high; }; }`)
	for range flows {
		conn, err := a.DialUDP(t.Context(), netip.AddrPortFrom(b.addrs[0], 80))
		w.Must(err)
		w.Must(exchangeOn(conn, 1), conn.Close())
	}
	if out := w.Exec(w.Switch(), "nft", "list counter bridge azure high"); !strings.Contains(out, "packets 0 ") {
		t.Errorf("frames came from port 65330 or above:\n%s", out)
	}
	if out := w.IP(n1.NS, "-details link show type vxlan"); !strings.Contains(out, "srcport 49152 65329") {
		t.Errorf("the device takes its ports from ip_local_port_range:\n%s", out)
	}
}
