package bpf

import (
	"bytes"
	"encoding/binary"
	"math"
	"net/netip"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/dchest/siphash"

	"github.com/varve-net/varve/bpf/abi"
)

var (
	askerMAC = mac{2, 0, 0, 0, 0, 0xc}
	l2Secret = abi.L2Secret{K0: 0x0706050403020100, K1: 0x0f0e0d0c0b0a0908} // shared with node 2
)

// announcer is a node that an L2 policy selects, with one interface in the set 9.
type announcer struct {
	*testbed
	at       pod
	in       *ebpf.Program
	settings abi.L2Config
}

func newAnnouncer(t *testing.T) *announcer {
	n := &announcer{testbed: newTestbed(t, smallSizes())}
	n.at, n.in, _ = n.uplink()
	n.serve(family{remote: remote4, host: host4}, cidr4)
	n.serve(family{remote: remote6, host: host6}, cidr6)
	n.settings = abi.L2Config{Node: 1, Session: 77, Revision: 12, Cluster: 5}
	n.set("l2_secrets", uint64(2), l2Secret)
	for _, set := range []uint64{0, 9} {
		n.set("l2_links", abi.L2LinkKey{Interfaces: set, Ifindex: n.at.ifindex}, abi.L2Link{MAC: n.at.mac})
	}
	return n
}

func (n *announcer) set(name string, key, value any) {
	n.t.Helper()
	n.put(n.o.Maps()[name], key, value)
}

func (n *announcer) own(a netip.Addr, revision, interfaces uint64) {
	n.set("l2_addresses", abi.AddrFrom(a), abi.L2Address{Revision: revision, Interfaces: interfaces})
	n.settings.AddEnding(abi.AddrFrom(a))
	n.set("l2_config", uint32(0), n.settings)
}

// expect checks the verdict for a frame, and the frame that leaves if want has one.
func (n *announcer) expect(name string, f frame, verdict uint32, want ...frame) {
	n.t.Helper()
	r := n.run(n.in, n.at, f)
	if r.verdict != verdict {
		n.t.Errorf("%s: verdict %d, want %d; %v", name, int32(r.verdict), int32(verdict), r.counters)
	} else if len(want) > 0 && !bytes.Equal(r.out, want[0].bytes()) {
		n.t.Errorf("%s:\n%x, want\n%x", name, r.out, want[0].bytes())
	}
}

func whoHas(target, sender netip.Addr) frame {
	if target.Is4() {
		return frame{srcMAC: askerMAC, dstMAC: broadcast, etherType: etherARP, raw: arp(1, askerMAC, sender, mac{}, target)}
	}
	return frame{srcMAC: askerMAC, dstMAC: mac{0x33, 0x33, 0xff, 0, 0, 9}, src: sender, dst: netip.MustParseAddr("ff02::1:ff00:9"),
		proto: icmp6, icmpType: 135, hops: 255, payload: solicitation(target, 1, askerMAC), edit: clearReserved}
}

func changed(f frame, change func(*frame)) frame { change(&f); return f }

// The parts share one node, since the programs take long to load in a virtual machine.
func TestAnnouncedAddresses(t *testing.T) {
	n := newAnnouncer(t)
	for _, part := range []func(*testing.T, *announcer){testAnswers, testNoLoops, testOnlyANewerClaimSilences} {
		n.own(cidr4, 10, 9)
		n.own(cidr6, 10, 9)
		part(t, n)
	}
}

func testAnswers(_ *testing.T, n *announcer) {
	reply := func(to netip.Addr) frame {
		return frame{srcMAC: n.at.mac, dstMAC: askerMAC, etherType: etherARP, raw: arp(2, n.at.mac, cidr4, askerMAC, to)}
	}
	n.expect("ARP", whoHas(cidr4, outside4), redirected, reply(outside4))
	n.expect("ARP by unicast", changed(whoHas(cidr4, outside4), func(f *frame) { f.dstMAC = n.at.mac }), redirected, reply(outside4))
	n.expect("ARP probe", whoHas(cidr4, netip.IPv4Unspecified()), redirected, reply(netip.IPv4Unspecified()))
	n.expect("gratuitous ARP", whoHas(cidr4, cidr4), handedOn)
	n.expect("ARP for another address", whoHas(host4, outside4), handedOn, whoHas(host4, outside4))
	n.expect("ARP reply", changed(whoHas(cidr4, outside4), func(f *frame) { f.raw[7] = 2 }), handedOn)
	n.expect("short ARP", changed(whoHas(cidr4, outside4), func(f *frame) { f.raw = f.raw[:27] }), handedOn)

	advert := frame{srcMAC: n.at.mac, dstMAC: askerMAC, src: cidr6, dst: outside6, proto: icmp6, icmpType: 136, hops: 255,
		id: 0x6000, payload: solicitation(cidr6, 2, n.at.mac), edit: clearReserved}
	ask := whoHas(cidr6, outside6)
	n.expect("NDP", ask, redirected, advert)
	n.expect("NDP by unicast", changed(ask, func(f *frame) {
		f.dstMAC, f.dst, f.payload = n.at.mac, cidr6, f.payload[:16]
	}), redirected, advert)
	n.expect("NDP probe", whoHas(cidr6, netip.IPv6Unspecified()), redirected,
		changed(advert, func(f *frame) {
			f.dstMAC, f.dst, f.id = mac{0x33, 0x33, 0, 0, 0, 1}, netip.IPv6LinkLocalAllNodes(), 0x2000
		}))
	n.expect("NDP from beyond a router", changed(ask, func(f *frame) { f.hops = 254 }), handedOn)
	n.expect("NDP for another address", whoHas(host6, outside6), handedOn)
	n.expect("NDP for a mapped address", whoHas(netip.AddrFrom16(cidr4.As16()), outside6), handedOn)

	n.own(cidr4, 10, 8)
	n.own(cidr6, 10, 8)
	n.expect("ARP at another interface", whoHas(cidr4, outside4), handedOn)
	n.expect("NDP at another interface", ask, handedOn)
}

// A packet to an announced address that the host would forward comes back from the router.
func testNoLoops(t *testing.T, n *announcer) {
	families(t, func(t *testing.T, v family) {
		to := func(dst netip.Addr, proto, flags uint8, srcPort uint16) frame {
			return frame{srcMAC: askerMAC, dstMAC: n.at.mac, src: v.outside, dst: dst, proto: proto, srcPort: srcPort, dstPort: 81, flags: flags}
		}
		refused := func(f frame) frame { f.dst, f.dstPort = v.host, 0; return f } // nobody listens there
		for name, f := range map[string]frame{
			"SYN": to(v.cidr, tcp, syn, 1), "lost connection": to(v.cidr, tcp, ack, 2), "UDP": to(v.cidr, udp, 0, 3),
		} {
			n.expect(name, f, handedOn, refused(f))
		}
		ping := changed(to(v.cidr, v.icmp, 0, 0), func(f *frame) { f.icmpType = v.request })
		for _, f := range []frame{ping, to(v.cidr, sctp, 0, 4), to(v.cidr, gre, 0, 5)} {
			n.run(n.in, n.at, f).refused(t, abi.NoService, abi.Ingress)
		}
		n.expect("another address", to(v.remote, tcp, syn, 6), handedOn, to(v.remote, tcp, syn, 6))
		n.own(v.host, 10, 9)
		n.expect("an address that the host has", to(v.host, tcp, syn, 7), handedOn, to(v.host, tcp, syn, 7))

		previous, f := mac{2, 0, 0, 0, 0, 0xd}, to(v.cidr, tcp, ack, 8)
		n.set("l2_previous", abi.AddrFrom(v.cidr), abi.L2Previous{UntilSeconds: math.MaxInt32, Ifindex: n.at.ifindex, MAC: previous})
		n.expect("a connection of the previous owner", f, redirected, changed(f, func(f *frame) { f.srcMAC, f.dstMAC = n.at.mac, previous }))
		f.srcMAC = previous
		n.expect("one that it has sent back", f, handedOn, refused(f))
		n.set("l2_previous", abi.AddrFrom(v.cidr), abi.L2Previous{UntilSeconds: 1, Ifindex: n.at.ifindex, MAC: previous})
		n.expect("one that comes too late", to(v.cidr, tcp, ack, 9), handedOn, refused(to(v.cidr, tcp, ack, 9)))
	})
}

// l2Frame returns a message to the node. It has a tag unless secret is zero.
func l2Frame(m abi.L2Message, secret abi.L2Secret, moves ...abi.L2Move) frame {
	m.Moves = uint16(len(moves))
	b, _ := binary.Append(nil, binary.LittleEndian, m)
	b, _ = binary.Append(b, binary.LittleEndian, moves)
	if secret != (abi.L2Secret{}) {
		binary.LittleEndian.PutUint64(b, siphash.Hash(secret.K0, secret.K1, b[8:]))
	}
	return frame{srcMAC: askerMAC, dstMAC: broadcast, etherType: abi.L2EtherType, raw: b}
}

func testOnlyANewerClaimSilences(t *testing.T, n *announcer) {
	answer := func(kind uint16, to mac, about frame, secret abi.L2Secret) frame {
		m := abi.L2Message{Cluster: 5, Kind: kind, Node: 1, Session: 77, Revision: 12, About: binary.LittleEndian.Uint64(about.raw)}
		return changed(l2Frame(m, secret), func(f *frame) { f.srcMAC, f.dstMAC = n.at.mac, to })
	}
	answers := func(when string, verdict uint32) {
		t.Helper()
		n.expect("ARP "+when, whoHas(cidr4, outside4), verdict)
		n.expect("NDP "+when, whoHas(cidr6, outside6), verdict)
	}
	var none abi.L2Secret
	hello := l2Frame(abi.L2Message{Cluster: 5, Kind: abi.L2Hello, Node: 2, About: 13}, none)
	n.expect("a hello that knows more", hello, redirected, answer(abi.L2Hello, askerMAC, hello, none))
	if r := n.to(n.a, hello); r.verdict != dropped || len(r.events) > 0 {
		t.Errorf("a hello to a container: verdict %d and %d events, want a drop without an event", r.verdict, len(r.events))
	}
	n.expect("a hello that knows no more", l2Frame(abi.L2Message{Cluster: 5, Kind: abi.L2Hello, Node: 2, About: 12}, none), handedOn)
	n.expect("a hello of another cluster", l2Frame(abi.L2Message{Cluster: 6, Kind: abi.L2Hello, Node: 2, About: 13}, none), handedOn)

	// The node's addresses are the last ones in a full claim.
	moves := func(revision uint64) []abi.L2Move {
		others := slices.Repeat([]abi.L2Move{{Addr: abi.AddrFrom(remote4), Revision: revision}}, abi.L2MovesMax-2)
		return append(others, abi.L2Move{Addr: abi.AddrFrom(cidr4), Revision: revision},
			abi.L2Move{Addr: abi.AddrFrom(cidr6), Revision: revision})
	}
	head := abi.L2Message{Cluster: 5, Kind: abi.L2Claim, Node: 2, Session: 77}
	claim := func(revision uint64) frame { return l2Frame(head, l2Secret, moves(revision)...) }
	for name, f := range map[string]frame{
		"without a tag":      l2Frame(head, none, moves(30)...),
		"with another key":   l2Frame(head, abi.L2Secret{K0: 1}, moves(30)...),
		"of an unknown node": l2Frame(abi.L2Message{Cluster: 5, Kind: abi.L2Claim, Node: 3, Session: 77}, none, moves(30)...),
		"of another session": l2Frame(abi.L2Message{Cluster: 5, Kind: abi.L2Claim, Node: 2, Session: 76}, l2Secret, moves(30)...),
		"changed":            changed(claim(9), func(f *frame) { f.raw[len(f.raw)-8] = 30 }),
		"cut":                changed(claim(30), func(f *frame) { f.raw = f.raw[:len(f.raw)-1] }),
		"too long":           l2Frame(head, l2Secret, append(moves(30), abi.L2Move{})...),
	} {
		n.expect("a claim "+name, f, dropped)
	}
	n.expect("an old claim", claim(10), redirected, answer(abi.L2Taken, askerMAC, claim(10), l2Secret))
	n.expect("a gratuitous ARP", whoHas(cidr4, cidr4), handedOn)
	answers("after all these", redirected)

	for range 2 { // the first confirmation may get lost
		n.expect("a claim", claim(30), redirected, answer(abi.L2Released, broadcast, claim(30), l2Secret))
	}
	answers("after a claim", handedOn)
	n.expect("a claim in between", claim(15), redirected)
	for _, c := range []struct {
		revision uint64
		verdict  uint32
	}{{20, handedOn}, {40, redirected}} {
		n.own(cidr4, c.revision, 9)
		n.own(cidr6, c.revision, 9)
		n.expect("a replayed claim", claim(30), redirected)
		answers("when the address has come back", c.verdict)
	}
}
