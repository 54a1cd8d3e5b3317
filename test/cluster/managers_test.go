package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// nativePair has two nodes with native routing. The first one has no agent.
type nativePair struct {
	*testCluster
	n1   *testcluster.Machine
	a, b *container
}

func newNativePair(t *testing.T) nativePair {
	w := found(t, native, "--bpf-lb-sock=false")
	n1, n2 := w.nodes[0], w.join("n2", native, "--bpf-lb-sock=false")
	p := nativePair{w, n1, w.run(n1, "a"), w.run(n2, "b")}
	w.routes(n1, n2, true)
	w.routes(n2, n1, true)
	w.speaks("at first", p.a.NS, p.b.addrs...)
	n1.Agent.Stop()
	return p
}

func (p nativePair) works(when string) {
	p.Helper()
	p.speaks(when, p.a.NS, p.b.addrs...)
	p.speaks(when, p.b.NS, p.a.addrs...)
	p.Eventually(when+": much data", func(ctx context.Context) error { return p.a.sendMuch(ctx, p.b) })
}

func TestNetworkdLeavesTheRoutes(t *testing.T) {
	t.Parallel()
	p := newNativePair(t)
	p.IP(p.n1.NS, "route add unreachable 203.0.113.0/24")
	before := p.IP(p.n1.NS, "route show table all")

	p.RestartNetworkd(p.n1.NS)

	after := p.IP(p.n1.NS, "route show table all")
	for route := range strings.Lines(before) {
		if isOthers := strings.Contains(route, "203.0.113.0/24"); strings.Contains(after, route) == isOthers {
			t.Errorf("is there: %t, want %t: %s", isOthers, !isOthers, route)
		}
	}
	p.works("after a restart of systemd-networkd")
}

// Linux removes the routes of an interface that goes down, or that loses its address.
func TestTunnelReplacesLostRoutes(t *testing.T) {
	t.Parallel()
	for name, commands := range map[string][]string{
		"a new lease": {"address flush dev eth0 scope global", "address add ADDRESS dev eth0"},
		"a new name":  {"link set eth0 down", "link set eth0 name wan", "link set wan up"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newNativePair(t)
			open, err := p.a.DialTCP(t.Context(), netip.AddrPortFrom(p.b.addrs[0], 80))
			p.Must(err)
			defer open.Close()
			p.Must(exchangeOn(open, 50_000))

			for _, command := range commands {
				p.IP(p.n1.NS, strings.Replace(command, "ADDRESS", fmt.Sprint(p.n1.Addr, "/24"), 1))
			}
			p.routes(p.n1, p.nodes[1], false)
			p.Must(exchangeOn(open, 50_000))
			p.works("without the route")

			p.Restart(p.n1)
			p.routes(p.n1, p.nodes[1], true)
			p.Must(exchangeOn(open, 50_000))
		})
	}
}
