package bpf

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// TestUnreadablePacketsAtTheNode: a packet that the programs cannot read does not pass a rule that would deny it.
// What the node needs to stay reachable passes without a rule.
func TestUnreadablePacketsAtTheNode(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, in, _ := w.uplink()
	families(t, func(t *testing.T, v family) {
		host := pod{ifindex: 1, value: abi.EndpointValue{Identity: abi.IdentityHost}}
		w.enforce(&host, abi.Ingress, allow(v.world, tcp, 443))
		to := func(proto uint8, port uint16, change func(*frame)) frame {
			f := frame{dstMAC: at.mac, src: v.outside, dst: v.host, proto: proto, srcPort: 40000, dstPort: port, flags: syn}
			change(&f)
			return f
		}
		same := func(*frame) {}
		broadcast := func(f *frame) { f.dstMAC = mac{0xff, 0xff, 0xff, 0xff, 0xff, 0xff} }
		icmp := func(kind uint8) func(*frame) {
			return func(f *frame) { f.icmpType, f.payload = kind, make([]byte, 48) }
		}
		pass := map[string]frame{
			"an open port": to(tcp, 443, same),
			"DHCP":         to(udp, 68, broadcast),
			"ARP":          {dstMAC: at.mac, etherType: 0x0806, raw: make([]byte, 28)},
			"LLDP":         {dstMAC: at.mac, etherType: 0x88cc, raw: make([]byte, 28)},
		}
		drop := map[string]frame{
			"a broadcast frame for the node's address": to(udp, 53, broadcast),
			"another protocol":                         to(gre, 0, same),
		}
		if v.host.Is4() {
			pass["IGMP"] = to(2, 0, func(f *frame) { f.dst = netip.MustParseAddr("224.0.0.1") })
			pass["an error about an unknown packet"] = to(icmp4, 0, icmp(3))
			drop["a request for the time"] = to(icmp4, 0, icmp(13))
			drop["a source route"] = to(tcp, 443, func(f *frame) { f.options = []byte{131, 3, 4, 0} })
			drop["multicast"] = to(udp, 5353, func(f *frame) { f.dst = netip.MustParseAddr("224.0.0.251") })
		} else {
			pass["neighbour discovery"] = to(icmp6, 0, icmp(135))
			pass["a router's advertisement"] = to(icmp6, 0, icmp(134))
			pass["MLD"] = to(icmp6, 0, func(f *frame) { f.icmpType, f.options = 130, []byte{icmp6, 0, 5, 2, 0, 0, 1, 0} })
			pass["an error about an unknown packet"] = to(icmp6, 0, icmp(2))
			drop["a routing header"] = to(tcp, 443, func(f *frame) { f.next, f.options = 43, []byte{tcp, 0, 0, 0, 0, 0, 0, 0} })
			drop["multicast"] = to(udp, 5353, func(f *frame) { f.dst = netip.MustParseAddr("ff02::fb") })
		}
		for want, frames := range map[uint32]map[string]frame{handedOn: pass, dropped: drop} {
			for name, f := range frames {
				if r := w.run(in, at, f); r.verdict != want {
					t.Errorf("%s: verdict %d, want %d; %v", name, int32(r.verdict), int32(want), r.counters)
				}
			}
		}
	})
}
