package bpf

import (
	"math"
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/model/datapath"
)

// asking is struct asking in include/tunnel/direct.h.
type asking struct{ AtMS, Tries uint32 }

// A node asks the others for a connection that it does not know, within limits. If nobody claims it, it is reset.
func TestSearchForMovedConnections(t *testing.T) {
	n := newAnnouncer(t)
	uplinks, err := n.o.LoadUplinks(0, false)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	defer uplinks.Close()
	n.in = uplinks.collection.Programs["uplink_in"]
	if err := n.o.SetOverlay(abi.Overlay{Ifindex: n.b.ifindex, PortBE: portBE(8472), EnableIPv4: true}); err != nil {
		t.Fatal(err)
	}
	n.set("entry_nodes", uint64(0), datapath.Members{Count: 1})
	has := func(m *ebpf.Map, key abi.NATKey) bool {
		row, err := m.LookupBytes(key)
		return row != nil && err == nil
	}
	searches, limits := n.o.Maps()["searches"], uplinks.collection.Maps["refusals"]
	families(t, func(t *testing.T, v family) {
		n.own(v.cidr, 10, 9)
		putService(t, n.o, abi.ScopeOutside, tcp, netip.AddrPortFrom(v.cidr, 81), abi.FrontendValue{Set: 91}, 0)
		putService(t, n.o, abi.ScopeOutside, tcp, netip.AddrPortFrom(v.cidr, 82), abi.FrontendValue{Set: 92, Flags: abi.FrontendRanges}, 0)
		to := func(port uint16) frame {
			return frame{srcMAC: askerMAC, dstMAC: n.at.mac, src: v.outside, dst: v.cidr, proto: tcp, srcPort: 1, dstPort: port, flags: ack}
		}
		refused := func(f frame) frame { f.dst, f.dstPort = v.host, 0; return f }
		n.expect("outside the source ranges", to(82), handedOn, refused(to(82)))
		n.expect("no service has the port", to(83), handedOn, refused(to(83)))

		key := abi.NATKey{Src: abi.AddrFrom(v.outside), Dst: abi.AddrFrom(v.cidr), SrcPortBE: portBE(1), DstPortBE: portBE(81), Protocol: tcp}
		asked := func(when string, want uint32) {
			t.Helper()
			n.expect(when, to(81), dropped)
			var a asking
			if err := searches.Lookup(key, &a); err != nil || a.Tries != want || has(n.o.Maps()["nat"], key) {
				t.Fatalf("%s: %+v, want %d questions and no row of nat; %v", when, a, want, err)
			}
			a.AtMS -= 1000
			n.put(searches, key, a)
		}
		n.put(limits, uint32(2), uint64(1)<<62)
		asked("during a flood", 0)
		n.put(limits, uint32(2), uint64(0))
		asked("at first", 1)
		asked("a second later", 2)
		asked("two seconds later", 3)

		previous := mac{2, 0, 0, 0, 0, 0xd}
		n.set("l2_previous", abi.AddrFrom(v.cidr), abi.L2Previous{UntilSeconds: math.MaxInt32, Ifindex: n.at.ifindex, MAC: previous})
		n.expect("the previous owner may take no part", to(81), redirected)
		n.set("l2_silenced", abi.AddrFrom(v.cidr), uint64(11))
		n.expect("only the owner passes packets on", to(81), handedOn, refused(to(81)))
	})
}
