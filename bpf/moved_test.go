package bpf

import (
	"math"
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// asking is struct asking in include/tunnel/direct.h.
type asking struct{ AtMS, Tries uint32 }

// newSearcher returns a node that has other nodes to ask.
func newSearcher(t *testing.T) (*announcer, *Uplinks) {
	t.Helper()
	n := newAnnouncer(t)
	uplinks, err := n.o.LoadUplinks(0, false)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	t.Cleanup(func() { uplinks.Close() })
	n.in = uplinks.collection.Programs["uplink_in"]
	if err := n.o.SetOverlay(abi.Overlay{Ifindex: n.b.ifindex, PortBE: portBE(8472), EnableIPv4: true}); err != nil {
		t.Fatal(err)
	}
	n.set("entry_nodes", uint64(0), datapath.Members{Count: 1})
	return n, uplinks
}

// A node asks the others for a connection that it does not know, within limits. If nobody claims it, it is reset.
func TestSearchForMovedConnections(t *testing.T) {
	n, uplinks := newSearcher(t)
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

// A connection ends here, and its client uses the port again at another node. Then that connection moves here.
func TestAMovedConnectionMayReuseAPort(t *testing.T) {
	n, _ := newSearcher(t)
	families(t, func(t *testing.T, v family) {
		n.own(v.cidr, 10, 9)
		service, backend := netip.AddrPortFrom(v.cidr, 81), netip.AddrPortFrom(v.remote, 8080)
		putService(t, n.o, abi.ScopeOutside, tcp, service, abi.FrontendValue{Set: 91}, 0, backend)
		const first = 1 << 30
		for i, c := range []struct {
			name  string
			ends  bool
			seq   uint32
			moved bool
		}{
			{"sent again after the end", true, first - 5000, false},
			{"far behind the end", true, first / 2, true},
			{"the number that Linux gives a port from TIME_WAIT", true, first + 65539, true},
			{"a stray segment of an open connection", false, first / 2, false},
		} {
			segment := func(flags uint8, seq uint32) frame {
				return frame{
					srcMAC: askerMAC, dstMAC: n.at.mac, src: v.outside, dst: v.cidr, proto: tcp,
					srcPort: uint16(2000 + i), dstPort: service.Port(), flags: flags, seq: seq,
				}
			}
			n.expect(c.name+": SYN", segment(syn, first), handedOn)
			if c.ends {
				n.expect(c.name+": RST", segment(rst, first+1), handedOn)
			}
			r := n.run(n.in, n.at, segment(ack, c.seq))
			key := abi.NATKey{
				Src: abi.AddrFrom(v.outside), Dst: abi.AddrFrom(v.cidr),
				SrcPortBE: portBE(uint16(2000 + i)), DstPortBE: portBE(service.Port()), Protocol: tcp,
			}
			searched := n.o.Maps()["searches"].Lookup(key, new(asking)) == nil
			if searched != c.moved || (r.verdict == handedOn) == c.moved {
				t.Errorf("%s: the node searches: %t, with the verdict %d; want a search: %t", c.name, searched, int32(r.verdict), c.moved)
			}
		}
	})
}
