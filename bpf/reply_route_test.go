package bpf

import (
	"fmt"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// The host routes a service's address through a second interface. The client takes its replies only from there.
func TestWireRepliesObeyRulesForTheirSource(t *testing.T) {
	n := newNode(t)
	out := n.serveOutside(t, 61000)
	sh := func(ns *testns.NS, format string, args ...any) {
		t.Helper()
		if text, err := ns.Output(t.Context(), "sh", "-ec", fmt.Sprintf(format, args...)); err != nil {
			t.Fatal(text, err)
		}
	}
	const noDAD = "echo 0 >/proc/sys/net/ipv6/conf/%[1]s/accept_dad; ip link set %[1]s up"
	sh(n.ns, "ip link add second type veth peer name back netns %[2]s; "+noDAD, "second", out.Path())
	sh(out, noDAD+"; ip address add 198.18.0.1/32 dev back; ip address add fe80::1/64 dev back", "back")
	sh(n.ns, "ip route add default via 198.18.0.1 dev second onlink table 100; ip -6 route add default via fe80::1 dev second table 100")
	sh(out, "nft 'table inet t { chain c { type filter hook input priority 0; iifname out meta l4proto { tcp, udp } th sport 80 drop; }; }'")
	families(t, func(t *testing.T, v family) {
		six := v.host.Is6()
		sh(n.ns, "ip -%d rule add from %s lookup 100", map[bool]int{false: 4, true: 6}[six], balancer[six])
		backends := map[uint8]netip.AddrPort{abi.BackendHere: echoes(t, n.pods[1], v.of(n.b)), 0: echoes(t, out, there[six])}
		for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			for flags, backend := range backends {
				at := n.serve(t, abi.ScopeOutside, protocol, balancer[six], 80, flags, backend)
				conn := dialFrom(t, out, protocol, netip.AddrPortFrom(v.outside, 0), at)
				allSay(t, "backend "+backend.String(), conn, conn, conn)
			}
		}
	})
}
