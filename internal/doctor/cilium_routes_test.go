//go:build linux

package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	ciliumHost = `ip link add cilium_host up type veth peer name cilium_net; ip link set cilium_net up
		ip address add 10.244.1.103/32 dev cilium_host; ip address add fd00:10:244:1::67/128 dev cilium_host nodad
`
	ciliumOwnCIDRs = `ip route add 10.244.1.103 dev cilium_host proto kernel scope link
		ip route add 10.244.1.0/24 via 10.244.1.103 dev cilium_host proto kernel src 10.244.1.103
		ip route add fd00:10:244:1::/64 dev cilium_host proto kernel
`
	// With endpoint routes, only this rule has the node's pod CIDR.
	ciliumMasquerade = `iptables-nft -w -t nat -N CILIUM_POST_nat; iptables-nft -w -t nat -A POSTROUTING -j CILIUM_POST_nat
		iptables-nft -w -t nat -A CILIUM_POST_nat -s 10.244.1.0/24 ! -d 10.0.0.0/8 -j MASQUERADE
`
	ciliumNodeRoutes4 = "ip route add 10.244.2.0/24 via 192.0.2.12 proto kernel; ip route add 10.244.3.0/24 via 192.0.2.13 proto kernel\n"
	ciliumNodeRoutes6 = "ip route add fd00:10:244:2::/64 via 2001:db8::12 proto kernel\n"

	// Each of these routes differs from one of Cilium's in one respect.
	similarRoutes = `ip address add 2001:db8::2/64 dev eth0 nodad
		ip route add 10.244.10.0/24 via 192.0.2.12
		ip route add 10.244.11.0/24 via 192.0.2.12 proto bird
		ip route add 10.244.12.0/24 dev eth0 proto kernel
		ip route add 10.244.13.0/25 via 192.0.2.12 proto kernel
		ip route add 10.244.14.0/24 via 192.0.2.12 proto kernel src 192.0.2.2
		ip route add 10.244.15.0/24 via 192.0.2.12 proto kernel mtu 1400
		ip route add 10.244.16.0/24 via 192.0.2.12 dev eth0 proto kernel onlink
		ip route add 10.244.17.0/24 via 192.0.2.12 proto kernel table 7
		ip route add 10.244.2.0/24 via 192.0.2.12 proto kernel metric 100
		ip route add 10.244.3.0/24 via 192.0.2.13 proto static metric 100
		ip route add 172.16.2.0/24 via 192.0.2.12 proto kernel
		ip route add fd00:10:244:10::/64 via 2001:db8::12 proto ra
		ip route add fd00:10:244:11::/64 via 2001:db8::12 proto kernel metric 100
		ip route add fd00:99:244:2::/64 via 2001:db8::12 proto kernel
`
	listRoutes = "{ ip route show table all; ip -6 route; } | grep -v 'fe80:\\|ff00:' | sed 's/ linkdown//'"
)

func TestCommandsRemoveOnlyCiliumsNodeRoutes(t *testing.T) {
	t.Parallel()
	check := func(m machine) { m.wantRemoved(besideConfig(m.T), "Cilium has left: routes, ") }
	firstStart := func(m machine) {
		c := besideConfig(m.T)
		c.FirstStart, c.Ranges = true, cidrs("10.244.0.0/16", "fd00:10:244::/48")
		err := m.refusal(c)
		if err == nil || !strings.Contains(err.Error(), "overlaps Cilium") {
			m.Fatalf("got the error %v, want an overlap with Cilium", err)
		}
		m.runCommands(err)
	}
	for i, tt := range []struct {
		name, script string
		clean        func(machine)
	}{
		{"dual-stack", ciliumHost + ciliumOwnCIDRs + ciliumNodeRoutes4 + ciliumNodeRoutes6, check},
		{"endpoint routes", ciliumHost + ciliumMasquerade + ciliumNodeRoutes4, check},
		{"the same pool as varve's", ciliumHost + ciliumOwnCIDRs + ciliumNodeRoutes4 + ciliumNodeRoutes6, firstStart},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, fmt.Sprint("noderoutes", i))
			before := m.output(similarRoutes + listRoutes)
			m.sh(tt.script)
			tt.clean(m)
			if diff := cmp.Diff(before, m.output(listRoutes)); diff != "" {
				t.Errorf("the routes differ from those of a machine that never had Cilium (-want +got):\n%s", diff)
			}
		})
	}
}

func TestNodeRoutesStayWithoutCiliumsPodCIDR(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "nopodcidr")
	before := m.output(ciliumNodeRoutes4 + listRoutes)
	m.sh(ciliumHost)
	m.wantRemoved(besideConfig(t), "Cilium has left: interface cilium_host")
	if diff := cmp.Diff(before, m.output(listRoutes)); diff != "" {
		t.Errorf("routes (-want +got):\n%s", diff)
	}
}
