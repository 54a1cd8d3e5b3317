package bpf

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

func TestPingsToAnnouncedAddresses(t *testing.T) {
	n := newAnnouncer(t)
	families(t, func(t *testing.T, v family) {
		addr := abi.AddrFrom(v.cidr)
		row := datapath.PingAddress{Ports: [15]datapath.PingPort{{PortBE: portBE(81), Protocol: tcp}, {PortBE: portBE(82), Protocol: tcp}}}
		serve := func(flags uint32) {
			n.set("frontends", abi.FrontendKey{Addr: addr, PortBE: portBE(82), Protocol: tcp, Scope: abi.ScopeOutside},
				abi.FrontendValue{Set: 82, Flags: flags})
		}
		ping := frame{srcMAC: askerMAC, dstMAC: n.at.mac, src: v.outside, dst: v.cidr, proto: v.icmp, icmpType: v.request, id: 7, hops: 3}
		pong := frame{srcMAC: n.at.mac, dstMAC: askerMAC, src: v.cidr, dst: v.outside, proto: v.icmp, icmpType: v.reply, id: 7, hops: 64}
		n.own(v.cidr, 10, 9)
		n.set("ping_addresses", addr, row)
		n.expect("without a service", ping, dropped)
		serve(0)
		n.expect("at the owner", ping, redirected, pong)
		n.expect("a reply", changed(ping, func(f *frame) { f.icmpType = v.reply }), dropped)
		n.expect("from a group's MAC address", changed(ping, func(f *frame) { f.srcMAC = broadcast }), dropped)
		for _, src := range []string{"0.0.0.0", "127.0.0.1", "224.0.0.1", "255.255.255.255", "::", "::1", "ff02::1", v.cidr.String()} {
			if a := netip.MustParseAddr(src); a.Is4() == v.cidr.Is4() {
				n.expect("from "+src, changed(ping, func(f *frame) { f.src = a }), dropped)
			}
		}
		serve(abi.FrontendLocal)
		n.expect("without a local backend", ping, dropped)
		serve(abi.FrontendRanges)
		n.expect("outside the source ranges", ping, dropped)
		n.set("source_ranges", abi.SourceRange(82, netip.PrefixFrom(v.outside, v.outside.BitLen())), abi.SourceRangeValue{Allowed: 1})
		n.expect("in the source ranges", ping, redirected, pong)
		n.set("l2_silenced", addr, uint64(11))
		n.expect("at a silenced owner", ping, dropped)
		row.Routed = 1
		n.set("ping_addresses", addr, row)
		n.expect("by a route", ping, redirected, pong)
	})
}
