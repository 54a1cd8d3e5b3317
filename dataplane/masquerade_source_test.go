package dataplane

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

func TestMasqueradeHasTheHostsSource(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.wire(newNS(t, "outside"), "uplink", outsideNet)
	w.wire(newNS(t, "backup"), "backup", netip.MustParsePrefix("172.16.0.0/24"))
	w.firewall = newNodeFirewall(w.Dataplane.node, gateways)
	for _, step := range []struct{ name, commands, link, ipv4, ipv6 string }{
		{"one prefix", `address add 2001:db8:100::2/64 dev uplink nodad
			route add default via 192.0.2.2
			route add default via fe80::1 dev uplink`, "uplink", "192.0.2.1", "2001:db8:100::2"},
		{"unique local prefix", "address add fd12::2/64 dev uplink nodad", "uplink", "192.0.2.1", "2001:db8:100::2"},
		{"new prefix", "address add 2001:db8:200::2/64 dev uplink nodad", "uplink", "192.0.2.1", "2001:db8:200::2"},
		{"deprecated prefix", "address change 2001:db8:200::2/64 dev uplink nodad preferred_lft 0", "uplink", "192.0.2.1", "2001:db8:100::2"},
		{"router in the second network", `address add 10.9.0.2/24 dev uplink
			route replace default via 10.9.0.1`, "uplink", "10.9.0.2", "2001:db8:100::2"},
		{"routes with a source", `address add 10.8.0.8/32 dev lo
			route replace default via 10.9.0.1 src 10.8.0.8
			route replace default via fe80::1 dev uplink src fd12::2`, "uplink", "10.8.0.8", "fd12::2"},
		{"a network for documentation", "address add 203.0.113.7/24 dev uplink", "uplink", "10.8.0.8", "fd12::2"},
		{"no default route", `address add fd34::2/64 dev backup nodad
			address add fd56::2/64 dev backup nodad preferred_lft 0`, "backup", "172.16.0.1", "fd34::2"},
		{"second default route", `address add 172.17.0.2/24 dev backup
			route add default via 172.17.0.1 metric 2000`, "backup", "172.17.0.2", "fd34::2"},
	} {
		ip := w.node.Command(t.Context(), "ip", "-batch", "-")
		ip.Stdin = strings.NewReader(step.commands + "\n")
		if out, err := ip.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", step.name, err, out)
		}
		w.check(w.ServeServices(ServiceSpec{Masquerade: true}))
		link, err := w.Dataplane.node.Link(step.link)
		w.check(err)
		var got abi.UplinkSource
		_, sources := w.uplinks.Programs().Masquerade()
		w.check(sources.Lookup(uint32(link.Attrs().Index), &got))
		if ipv4, ipv6 := net.IP(got.IPv4[:]).String(), net.IP(got.IPv6[:]).String(); ipv4 != step.ipv4 || ipv6 != step.ipv6 {
			t.Errorf("%s: the sources are %s and %s, want %s and %s", step.name, ipv4, ipv6, step.ipv4, step.ipv6)
		}
	}
}
