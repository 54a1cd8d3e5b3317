package bpf

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// TestSeal: packets for another node take the tunnel, and in strict mode those from it must have taken it. Only
// what a machine needs to get its keys is exempt.
func TestSeal(t *testing.T) {
	const tunnelled = uint32(netlink.TC_ACT_REDIRECT)
	w := newTestbed(t, smallSizes())
	w.o.seals = true
	at, in, out := w.uplink()
	if err := w.o.SetOverlay(abi.Overlay{Ifindex: w.b.ifindex, PortBE: portBE(8472), EnableIPv4: true}); err != nil {
		t.Fatal(err)
	}
	families(t, func(t *testing.T, v family) {
		node, removed := v.outside, v.cidr
		row := func(a netip.Addr, flags uint32, port uint16) {
			s := datapath.Seal{End: abi.AddrFrom(netip.MustParseAddr("192.0.2.2")), Flags: flags}
			s.Exempt[0], s.Exempt[1] = datapath.PingPort{PortBE: portBE(4747), Protocol: tcp}, datapath.PingPort{PortBE: portBE(port), Protocol: tcp}
			w.put(w.o.Maps()["seals"], abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}, s)
		}
		row(v.host, datapath.SealHere, 22)
		row(node, datapath.SealSend|datapath.SealRequire|datapath.SealFramesOut|datapath.SealFramesIn, 6443)
		row(removed, datapath.SealDrop, 0)
		for _, c := range []struct {
			name             string
			proto            uint8
			own, other       uint16 // the ports
			flags            uint8
			leaves, arriving uint32
		}{
			{"a connection", tcp, 40000, 80, syn, tunnelled, dropped},
			{"its data", tcp, 40000, 80, ack, tunnelled, dropped},
			{"a datagram", udp, 40000, 4747, 0, tunnelled, dropped},
			{"SCTP", sctp, 40000, 4747, 0, tunnelled, dropped},
			{"the other's exempt port", tcp, 40000, 6443, ack, handedOn, handedOn},
			{"an exempt port of this node", tcp, 22, 40000, syn | ack, handedOn, handedOn},
			{"a port that is exempt at the other end only", tcp, 6443, 22, ack, tunnelled, dropped},
			{"a SYN with the other's exempt port", tcp, 80, 6443, syn, handedOn, dropped},
			{"a SYN with this node's", tcp, 22, 80, syn, dropped, handedOn},
			{"DHCP", udp, 67, 68, 0, handedOn, handedOn},
			{"only one port of DHCP", udp, 53, 67, 0, tunnelled, dropped},
			{"a frame of the tunnel in clear text", udp, 8472, 8472, 0, dropped, dropped},
		} {
			f := frame{dstMAC: at.mac, src: v.host, dst: node, proto: c.proto, srcPort: c.own, dstPort: c.other, flags: c.flags}
			if r := w.run(out, at, f); r.verdict != c.leaves {
				t.Errorf("%s leaves with %d, want %d; %v", c.name, int32(r.verdict), int32(c.leaves), r.counters)
			}
			f.src, f.dst, f.srcPort, f.dstPort = f.dst, f.src, f.dstPort, f.srcPort
			if r := w.run(in, at, f); r.verdict != c.arriving {
				t.Errorf("%s arrives with %d, want %d; %v", c.name, int32(r.verdict), int32(c.arriving), r.counters)
			}
		}
		for port, want := range map[uint16]uint32{80: dropped, 4747: handedOn} {
			r := w.run(out, at, frame{dstMAC: at.mac, src: v.host, dst: removed, proto: tcp, srcPort: 40000, dstPort: port, flags: ack})
			if r.verdict != want {
				t.Errorf("port %d of a removed node: %d, want %d", port, int32(r.verdict), int32(want))
			}
		}
		row(node, datapath.SealSend|datapath.SealContainers, 6443)
		r := w.run(out, at, frame{dstMAC: at.mac, src: v.host, dst: node, proto: tcp, srcPort: 40000, dstPort: 80, flags: syn})
		if r.verdict != handedOn {
			t.Errorf("the host's own packet without --encrypt-node: %d", int32(r.verdict))
		}
		if r := w.run(out, at,
			frame{dstMAC: at.mac, src: v.host, dst: v.remote, proto: udp, srcPort: 40000, dstPort: 53}); r.verdict != handedOn {
			t.Errorf("a packet for no node: %d", int32(r.verdict))
		}
	})
}
