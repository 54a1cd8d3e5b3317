//go:build guest

package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/demo"
)

// n1 has its address on a bond, and n2 on a VLAN. The kernel blinds the constants of all programs, which makes them
// longer. Containers and services must work with and without the tunnel, also after a link of the bond has failed.
func TestBondAndVLANWithHardenedJIT(t *testing.T) {
	w := newTestCluster(t)
	const harden = "/proc/sys/net/core/bpf_jit_harden"
	before, err := os.ReadFile(harden)
	w.Must(err, os.WriteFile(harden, []byte("2"), 0))
	t.Cleanup(func() { w.Must(os.WriteFile(harden, before, 0)) })

	n1, n2, client := w.machine("n1"), w.machine("n2"), w.AddMachine("client")
	w.Wire(n1.NS, "eth1", w.Switch(), "spare")
	w.IPBatch(w.Switch(), "link set spare up master "+demo.LANBridge, "link set "+n2.Port()+" nomaster",
		"link add tagged link "+n2.Port()+" type vlan id 7", "link set tagged up master "+demo.LANBridge)
	w.IPBatch(n1.NS, "link add top type bond mode active-backup miimon 100",
		"link set eth0 down", "link set eth0 master top", "link set eth1 master top")
	w.IPBatch(n2.NS, "link add top link eth0 type vlan id 7")
	for _, m := range w.nodes {
		w.IPBatch(m.NS, "address flush dev eth0", fmt.Sprintf("address add %s/24 dev top", m.Addr), "link set top up")
	}
	w.Start(n1, "--bpf-lb-sock=false")
	w.Start(n2, append(w.invitation(), "--bpf-lb-sock=false")...)
	a, b, denied := w.run(n1, "a"), w.run(n2, "b"), w.run(n1, "denied")
	w.Apply(n1, "service",
		`{apiVersion: v1, kind: Service, metadata: {name: b}, spec: {type: NodePort, selector: {app: b}, ports: [{port: 80, nodePort: 30080}]}}`)
	w.policy(n1, "b", `{"endpointSelector": {"matchLabels": {"app": "b"}}, `+
		`"ingress": [{"fromEndpoints": [{"matchLabels": {"app": "a"}}]}, {"fromEntities": ["world"]}]}`)

	works := func(when string) {
		t.Helper()
		for _, m := range w.nodes {
			to := netip.AddrPortFrom(m.Addr, 30080)
			w.Eventually(when+": to "+to.String(), func(ctx context.Context) error {
				return sendBackWithin(ctx, time.Minute, client.NS.DialTCP, to, 1_000_000)
			})
		}
		w.Eventually(when+": between containers", func(ctx context.Context) error { return a.sendMuch(ctx, b) })
		w.Eventually(when+": a denied container", func(context.Context) error { return refused(denied.NS, b.addrs...) })
	}
	works("with the tunnel")
	for _, m := range w.nodes {
		m.Agent.Stop()
		w.Start(m, "--bpf-lb-sock=false", native)
	}
	w.routes(n1, n2, true)
	w.routes(n2, n1, true)
	works("with native routing")
	w.Must(n1.Plug(false))
	works("over the bond's other link")
}

func TestBondBelowAMacvlan(t *testing.T) {
	stack{
		"link add bond0 up type bond mode active-backup miimon 100", "link set eth0 down", "link set eth0 master bond0",
		"link add top link bond0 type macvlan mode bridge",
	}.check(newTestCluster(t))
}

// A policy for nodes holds at the ports of a VRF, and not for what the host sends to itself there.
func TestVRF(t *testing.T) {
	w := newTestCluster(t)
	n1, outside := w.machine("n1"), w.NewHost("outside")
	own, other := netip.MustParseAddr("172.16.0.1"), netip.MustParseAddr("172.16.0.2")
	w.Wire(n1.NS, "eth1", outside, "eth0")
	w.IPBatch(n1.NS, "link add red up type vrf table 10", "link set eth1 up master red", "address add 172.16.0.1/24 dev eth1")
	w.IPBatch(outside, "link set eth0 up", "address add 172.16.0.2/24 dev eth0")
	w.Must(n1.NS.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/tcp_l3mdev_accept", []byte("1"), 0) }))
	for _, port := range []uint16{80, 81} {
		w.EchoTCP(n1.NS, port, netip.IPv4Unspecified())
	}
	w.Start(n1, "--bpf-lb-sock=false")
	w.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
 spec: {nodeSelector: {}, ingress: [{fromCIDR: [`+other.String()+`/32], toPorts: [{ports: [{port: "81", protocol: TCP}]}]}]}}`)

	w.Eventually("the open port", func(context.Context) error { return outside.ExchangeTCP(netip.AddrPortFrom(own, 81), 10*time.Second) })
	if outside.ExchangeTCP(netip.AddrPortFrom(own, 80), 3*time.Second) == nil {
		t.Error("the policy does not hold in the VRF")
	}
	inVRF := net.Dialer{Timeout: 10 * time.Second, Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { w.Must(syscall.BindToDevice(int(fd), "red")) })
	}}
	w.Must(n1.NS.Do(func() error {
		conn, err := inVRF.Dial("tcp", netip.AddrPortFrom(own, 80).String())
		if err != nil {
			return fmt.Errorf("the host to itself: %w", err)
		}
		return conn.Close()
	}))
}
