package bpf

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// split cuts f's packet into fragments at these offsets. The offsets count from the end of
// the IP header and, in IPv6, its extension headers.
func (f frame) split(id uint16, offsets ...int) []frame {
	l4 := f.l4()
	var out []frame
	for i, from := range offsets {
		to, more := len(l4), 0
		if i+1 < len(offsets) {
			to, more = offsets[i+1], 1
		}
		out = append(out, f.fragment(id, from, more == 1, l4[from:to]))
	}
	return out
}

// fragment returns a fragment with f's headers and with data at the given offset of the
// datagram.
func (f frame) fragment(id uint16, offset int, more bool, data []byte) frame {
	var l3 []byte
	flag := uint16(0)
	if f.src.Is4() {
		l3 = f.ipv4(data)
		if more {
			flag = 0x2000
		}
		binary.BigEndian.PutUint16(l3[4:], id)
		binary.BigEndian.PutUint16(l3[6:], uint16(offset/8)|flag)
		binary.BigEndian.PutUint16(l3[10:], 0)
		header := int(l3[0]&15) * 4
		binary.BigEndian.PutUint16(l3[10:], ^sum(l3[:header], 0))
		return frame{srcMAC: f.srcMAC, dstMAC: f.dstMAC, etherType: etherIPv4, raw: l3}
	}
	if more {
		flag = 1
	}
	h := slices.Concat([]byte{f.proto, 0}, be16(uint16(offset)|flag), be16(0), be16(id))
	next := uint8(fragmented)
	if f.options != nil {
		next = f.next
	}
	// Each fragment has the extension headers of f. The last one announces protocol 44.
	f.options, f.next = slices.Concat(f.options, h), next
	return frame{srcMAC: f.srcMAC, dstMAC: f.dstMAC, etherType: etherIPv6, raw: f.ipv6(data)}
}

// TestFragments: every fragment of an allowed packet passes, and none of a denied one.
func TestFragments(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		for i, proto := range []uint8{tcp, udp, sctp, v.icmp} {
			w.forget()
			w.policy(&w.a, abi.Ingress, false)
			w.policy(&w.a, abi.Egress, false)
			w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, proto, 80), allow(abi.ClassPod, v.icmp, uint16(v.request)))
			f := v.out(w.a, v.of(w.b), proto, 40000, 80, 0)
			f.icmpType, f.id, f.payload = v.request, 9, make([]byte, 400)
			id := uint16(100 + i*10)
			for range 2 { // the first time, it is a new flow
				for _, part := range f.split(id, 0, 128, 256) {
					r := w.from(w.a, part)
					r.accepted(t, redirected, abi.Egress, abi.Ingress)
					if mac(r.out[:6]) != w.b.mac {
						t.Errorf("goes to %x, want %x", r.out[:6], w.b.mac)
					}
				}
			}
			if n := w.flows(); n != 1 {
				t.Errorf("%d flows, want 1", n)
			}
			// A flow can be revoked at any fragment.
			parts := f.split(id, 0, 128, 256)
			w.enforce(&w.b, abi.Ingress)
			w.o.BumpAllGenerations()
			w.from(w.a, parts[1]).refused(t, abi.PolicyRevoked, abi.Ingress)
			w.from(w.a, parts[0]).refused(t, abi.PolicyRevoked, abi.Ingress)
			w.from(w.a, parts[2]).refused(t, abi.PolicyRevoked, abi.Ingress)
			// A flow can also be denied from the start.
			w.forget()
			for _, part := range f.split(id+1, 0, 128, 256) {
				w.from(w.a, part).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
			}
			// These packets come from the host's network stack. The same identifier at
			// another hook means another datagram.
			w.forget()
			in := v.in(v.remote, w.a, proto, 40000, 80, 0)
			in.icmpType, in.id, in.payload = v.request, 9, make([]byte, 400)
			for _, part := range in.split(id, 0, 128, 256) {
				w.to(w.a, part).accepted(t, passed, abi.Ingress)
			}
		}
	})
}

// TestFragmentsWithoutFlow: for packets that open no flow, every fragment is judged.
func TestFragmentsWithoutFlow(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		f := v.out(w.a, v.of(w.b), v.icmp, 0, 0, 0)
		f.icmpType, f.payload = 160, make([]byte, 400)
		for _, part := range f.split(1, 0, 128) {
			w.from(w.a, part).accepted(t, redirected, abi.Egress, abi.Ingress)
		}
		w.enforce(&w.b, abi.Ingress)
		for _, part := range f.split(2, 0, 128) {
			w.from(w.a, part).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
		}
		w.policy(&w.b, abi.Ingress, false)
	})
}

// TestFragmentOfOpening: only the first fragment of a SYN opens a flow.
func TestFragmentOfOpening(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.forget()
		f := v.out(w.a, v.of(w.b), tcp, 40000, 80, syn)
		f.payload = make([]byte, 400)
		parts := f.split(1, 0, 128)
		w.from(w.a, parts[0]).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.from(w.b, v.out(w.b, v.of(w.a), tcp, 80, 40000, rst|ack)).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.from(w.a, parts[1]).accepted(t, redirected, abi.Egress, abi.Ingress)
		if ct := w.flow(); ct.Flags&abi.CTSeenReply == 0 {
			t.Errorf("flags %d: a later fragment opened the flow again", ct.Flags)
		}
	})
}

// TestFragmentAttacks: fragments that cut, overwrite or hide a transport header are
// dropped.
func TestFragmentAttacks(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		for i, tt := range []struct {
			proto uint8
			cut   int // the longest first fragment without a complete header
			over  int // the last offset within the header; 0: none
		}{{tcp, 16, 16}, {sctp, 8, 8}, {udp, 0, 0}} {
			f := v.out(w.a, v.of(w.b), tt.proto, 40000, 80, 0)
			f.payload = make([]byte, 400)
			id, l4 := uint16(10*i), f.l4()
			w.forget()
			if tt.cut > 0 {
				w.from(w.a, f.fragment(id, 0, true, l4[:tt.cut])).refused(t, abi.FragmentTiny, abi.Egress)
			}
			w.from(w.a, f.fragment(id, 0, true, l4[:128])).accepted(t, redirected, abi.Egress, abi.Ingress)
			if tt.over > 0 && v.icmp == icmp4 { // recognized without the first fragment
				w.from(w.a, f.fragment(id+4, 8, true, l4[8:128])).refused(t, abi.FragmentTiny, abi.Egress)
			}
			for offset := 8; offset <= tt.over; offset += 8 {
				w.from(w.a, f.fragment(id, offset, true, l4[offset:128])).refused(t, abi.FragmentTiny, abi.Egress)
			}
			w.from(w.a, f.fragment(id, 128, true, l4[128:129])).refused(t, abi.Malformed, abi.Egress)
			w.from(w.a, f.fragment(id, 128, false, nil)).refused(t, abi.Malformed, abi.Egress)
			w.from(w.a, f.fragment(id, 65528, false, l4[:16])).refused(t, abi.Malformed, abi.Egress)
			w.from(w.a, f.fragment(id, 0, true, nil)).refused(t, abi.Malformed, abi.Egress)
			w.from(w.a, f.fragment(id, 128, false, l4[128:])).accepted(t, redirected, abi.Egress, abi.Ingress)
			// Padding of the frame does not belong to the packet.
			padded := f.fragment(id+1, 0, true, l4[:8])
			padded.raw = append(padded.raw, l4[8:64]...)
			if tt.proto != udp {
				w.from(w.a, padded).refused(t, abi.FragmentTiny, abi.Egress)
			}
			long := f.fragment(id+2, 0, true, l4[:128])
			long.raw = long.raw[:len(long.raw)-8] // claims to be longer than it is
			w.from(w.a, long).refused(t, abi.Malformed, abi.Egress)
			// The port of another first fragment must not be used for this flow.
			other := f
			other.dstPort = 81
			w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, tt.proto, 80))
			w.from(w.a, other.fragment(id+3, 0, true, other.l4()[:128])).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
			w.from(w.a, f.fragment(id+3, 128, false, l4[128:])).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
			w.policy(&w.b, abi.Ingress, false)
		}
		// An ICMP error that comes in fragments cannot be judged by the packet that it
		// quotes.
		about := v.in(v.of(w.a), w.b, udp, 1, 2, 0)
		about.payload = make([]byte, 400)
		e := v.out(w.b, v.of(w.a), v.icmp, 0, 0, 0)
		e.icmpType, e.payload = 3, about.packet()
		w.from(w.b, e.split(77, 0, 128)[0]).refused(t, abi.Fragment, abi.Egress)
	})
}

// TestFragmentHeld: a fragment that comes before the first one is neither judged nor lost.
// It uses only the room of its own sender.
func TestFragmentHeld(t *testing.T) {
	held := func(r result) {
		t.Helper()
		if r.verdict != dropped || len(r.events) != 0 || fmt.Sprint(r.counters) != fmt.Sprint(map[string]uint64{"fragment held egress": 1}) {
			t.Errorf("verdict %d, counters %v, %d events, want a held fragment", r.verdict, r.counters, len(r.events))
		}
	}
	families(t, func(t *testing.T, v family) {
		w := newTestbed(t, smallSizes())
		f := v.out(w.a, v.of(w.b), udp, 1, 2, 0)
		f.payload = make([]byte, 400)
		parts := f.split(500, 0, 128, 256)
		spoofed := parts[1]
		spoofed.srcMAC = w.b.mac
		w.from(w.a, spoofed).refused(t, abi.SpoofedMAC, abi.Egress)
		w.from(w.b, spoofed).refused(t, abi.SpoofedAddress, abi.Egress)
		nowhere := w.a
		nowhere.ifindex = 1
		w.from(nowhere, parts[1]).refused(t, abi.NoEndpoint, abi.Egress)
		held(w.from(w.a, parts[2]))
		held(w.from(w.a, parts[1]))
		held(w.from(w.a, parts[0])) // it is sent again, followed by the others
		w.from(w.a, parts[0]).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.from(w.a, parts[1]).accepted(t, redirected, abi.Egress, abi.Ingress)
		// The first fragment of another sender's datagram does not release them.
		held(w.from(w.a, f.split(501, 0, 128)[1]))
		// One sender gets half of the room, which is more than any datagram needs.
		// Do not check after each packet: all of them must arrive within the 5 s for which
		// a fragment is held. On a busy machine this may take longer, and then there is
		// room again.
		const sent, room = 140, abi.HeldSlots/2 - 1
		before, began := w.counters(), time.Now()
		for i := range sent {
			w.send(w.o.FromContainer, w.a, f.fragment(502, 128+8*i, true, make([]byte, 8)), make([]byte, 2048))
		}
		after := w.counters()
		w.events()
		kept, refused := after["fragment held egress"]-before["fragment held egress"], after["fragment egress"]-before["fragment egress"]
		if kept < uint64(room) || kept+refused != sent || kept > uint64(room) && time.Since(began) < 4*time.Second {
			t.Errorf("%d of %d held and %d refused, want room for %d", kept, sent, refused, room)
		}
		// The other sender still has room for the longest datagram, which has 45 fragments.
		f = v.out(w.b, v.of(w.a), udp, 1, 2, 0)
		f.payload = make([]byte, 400)
		for i := range 45 {
			held(w.from(w.b, f.fragment(503, 128+8*i, true, make([]byte, 8))))
		}
	})
}
