package bpf

import (
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
)

// TestClasses checks the class of each kind of peer, in both directions.
func TestClasses(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		for _, tt := range []struct {
			name    string
			peer    netip.Addr
			base    uint64
			egress  uint64 // the peer in the class map
			ingress uint64
		}{
			{"host", v.host, uint64(abi.IdentityHost), 1, 1},
			{"pod elsewhere", v.remote, abi.ClassPod, remoteIdentity | namedPorts, remoteIdentity},
			{"outside", v.outside, v.world, v.world, v.world},
			{"CIDR", v.cidr, v.world, cidrPeer(v.cidr), cidrPeer(v.cidr)},
		} {
			t.Run(tt.name, func(t *testing.T) {
				own := abi.ClassOf(tt.base, 5) // a class of this scope
				out, in := v.out(w.a, tt.peer, udp, 5000, 53, 0), v.in(tt.peer, w.a, udp, 5001, 53, 0)
				check := func(class uint64, peers bool, ok bool) {
					t.Helper()
					w.forget()
					w.enforce(&w.a, abi.Egress, allow(class, udp, 53))
					w.enforce(&w.a, abi.Ingress, allow(class, udp, 53))
					if peers {
						w.class(&w.a, abi.Egress, tt.egress, own)
						w.class(&w.a, abi.Ingress, tt.ingress, own)
					}
					if !ok {
						w.from(w.a, out).refused(t, abi.PolicyDefaultDeny, abi.Egress)
						w.to(w.a, in).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
						return
					}
					w.from(w.a, out).accepted(t, passed, abi.Egress)
					w.to(w.a, in).accepted(t, passed, abi.Ingress)
				}
				check(tt.base, false, true)
				check(abi.ClassAny, false, true)
				check(uint64(abi.IdentityHealth), false, false)
				check(own, false, false)
				check(own, true, true)
				check(tt.base, true, true) // a row for the base class also applies to the part
				own = abi.ClassOf(uint64(abi.IdentityHealth), 5)
				check(own, true, true)
				check(tt.base, true, false) // the class decides the base class, not the number of the peer
				own = tt.base
				check(own, true, true) // a row of the class map can contain a base class
			})
		}
	})
}

// TestBothEnds checks the two policies of a flow between pods on this node.
func TestBothEnds(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		f := v.out(w.a, v.of(w.b), tcp, 40000, 80, syn)
		http := allow(abi.ClassPod, tcp, 80)
		w.enforce(&w.a, abi.Egress)
		w.enforce(&w.b, abi.Ingress)
		w.forget()
		w.from(w.a, f).refused(t, abi.PolicyDefaultDeny, abi.Egress)
		w.enforce(&w.a, abi.Egress, http)
		w.from(w.a, f).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
		w.enforce(&w.b, abi.Ingress, row{abi.ClassPod, tcp, 80, 16, abi.VerdictDeny})
		r := w.from(w.a, f)
		r.refused(t, abi.PolicyDenied, abi.Ingress)
		if r.events[0].Row != 1 || r.events[0].Table != w.table {
			t.Errorf("row %d table %d, want 1 and %d", r.events[0].Row, r.events[0].Table, w.table)
		}
		if w.flows() != 0 {
			t.Error("a denied packet opened a flow")
		}
		// Ingress uses only the peer's identity, and egress also its named ports.
		own := abi.ClassOf(abi.ClassPod, 5)
		w.enforce(&w.a, abi.Egress, allow(own, tcp, 80))
		w.class(&w.a, abi.Egress, 258|namedPorts, own)
		w.enforce(&w.b, abi.Ingress, allow(own, tcp, 80))
		w.class(&w.b, abi.Ingress, 257, own)
		w.from(w.a, f).accepted(t, redirected, abi.Egress, abi.Ingress)
		// If a local destination has no endpoint row any more, its packets do not go to the
		// host's network stack.
		w.forget()
		if err := w.o.Endpoints.Delete(abi.EndpointKey{Ifindex: w.b.ifindex}); err != nil {
			t.Fatal(err)
		}
		w.o.BumpAllGenerations()
		w.from(w.a, f).refused(t, abi.NoEndpoint, abi.Egress)
		w.policy(&w.b, abi.Ingress, false)
	})
}

// TestToTheHostsLoopback: only the host can reach its loopback addresses, whatever policy
// says.
func TestToTheHostsLoopback(t *testing.T) {
	w, v := newTestbed(t, smallSizes()), family{of: func(p pod) netip.Addr { return p.v4 }}
	w.from(w.a, v.out(w.a, netip.MustParseAddr("127.0.0.1"), tcp, 40000, 80, syn)).refused(t, abi.Malformed, abi.Egress)
}

// TestToItself: no policy applies between a pod and itself.
func TestToItself(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.enforce(&w.a, abi.Egress)
		w.enforce(&w.a, abi.Ingress)
		w.from(w.a, v.out(w.a, v.of(w.a), tcp, 40000, 80, syn)).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.from(w.a, v.out(w.a, v.of(w.a), tcp, 80, 40000, syn|ack)).accepted(t, redirected, abi.Egress, abi.Ingress)
	})
}

// TestDecide compares abi.Decide with the programs. It uses random rows and all kinds of
// peers, in both directions, with DNS names and in audit mode.
func TestDecide(t *testing.T) {
	const named = abi.PeerCIDR | 0x11 // a class for DNS names
	w := newTestbed(t, smallSizes())
	port := rapid.OneOf(rapid.Uint16Range(76, 84), rapid.SampledFrom([]uint16{0, 1 << 15, 1<<15 | 80, 65535}))
	families(t, func(t *testing.T, v family) {
		rapid.Check(t, func(rt *rapid.T) {
			far := rapid.SampledFrom([]netip.Addr{v.host, v.remote, v.outside, v.cidr}).Draw(rt, "peer")
			maps := Lookup{Objects: w.o}
			q := abi.Question{
				Direction: rapid.SampledFrom([]abi.Direction{abi.Egress, abi.Ingress}).Draw(rt, "direction"), Peer: maps.Peer(abi.AddrFrom(far)),
				Protocol: rapid.SampledFrom([]uint8{tcp, udp}).Draw(rt, "protocol"), Port: port.Draw(rt, "port"),
			}
			own := abi.ClassOf(abi.BaseClass(q.Peer), 5)
			var rows []row
			var audited []uint64
			for range rapid.IntRange(0, 6).Draw(rt, "rows") {
				r := row{
					class: rapid.SampledFrom([]uint64{abi.ClassAny, abi.BaseClass(q.Peer), uint64(abi.IdentityHealth), own, named}).Draw(rt, "class"),
					proto: rapid.SampledFrom([]uint8{0, tcp, tcp, udp}).Draw(rt, "protocol of row"),
				}
				if r.proto != 0 {
					r.bits = uint8(rapid.IntRange(0, 16).Draw(rt, "bits"))
					r.port = port.Draw(rt, "port of row") >> (16 - r.bits) << (16 - r.bits)
				}
				if slices.ContainsFunc(rows, func(o row) bool { o.verdict = 0; return o == r }) {
					continue
				}
				r.verdict = rapid.SampledFrom([]abi.Verdict{abi.VerdictNone, abi.VerdictAllow, abi.VerdictAllow, abi.VerdictDeny}).Draw(rt, "verdict")
				if r.class == named && r.verdict == abi.VerdictDeny {
					continue // no rule can deny a DNS name
				}
				rows = append(rows, r)
				if r.verdict == abi.VerdictNone || r.verdict == abi.VerdictAllow && rapid.Bool().Draw(rt, "audited") {
					audited = append(audited, uint64(len(rows)))
				}
			}
			flags := rapid.SampledFrom([]uint32{0, abi.PolicyEnforced, abi.PolicyEnforced, abi.PolicyAuditDefault}).Draw(rt, "default") |
				rapid.SampledFrom([]uint32{0, abi.PolicyFQDN, abi.PolicyAudit}).Draw(rt, "flags")
			w.forget()
			empty[abi.PolicyKey](w, w.o.Policy)
			empty[abi.ClassKey](w, w.o.Classes)
			w.audit(&w.a, q.Direction, flags, rows, audited...)
			if rapid.Bool().Draw(rt, "peer has a class") {
				peer := q.Peer
				if q.Direction == abi.Ingress {
					peer = abi.IngressPeer(peer)
				}
				w.class(&w.a, q.Direction, peer, own)
			}
			key := abi.FQDNKey{Endpoint: w.a.value.ID, Addr: abi.AddrFrom(far)}
			if rapid.Bool().Draw(rt, "known by name") {
				w.learned(w.a, far, 100, named)
			}

			ref, r := w.a.value.Egress, result{}
			if q.Direction == abi.Egress {
				r = w.from(w.a, v.out(w.a, far, q.Protocol, 40000, q.Port, syn))
			} else {
				ref, r = w.a.value.Ingress, w.to(w.a, v.in(far, w.a, q.Protocol, 40000, q.Port, syn))
			}
			d := abi.Decide(&maps, &ref, q, func() []uint64 { classes, _ := maps.Names(key, 0); return classes })
			why, isAudited, by := d.Outcome(ref.Flags)
			var got abi.Event
			if len(r.events) == 1 {
				got = r.events[0]
			}
			var number uint64
			if by != nil && why != abi.Forwarded {
				number = by.Value.Row
			}
			if maps.Err != nil || len(r.events) > 1 || got.Reason != why || got.Row != number ||
				(r.verdict == dropped) != (why != abi.Forwarded && !isAudited) {
				rt.Fatalf("%+v, flags %#x, rows %+v: decided %s by row %d, audited %t; programs: verdict %d, %s by row %d (%v)",
					q, flags, rows, why, number, isAudited, r.verdict, got.Reason, got.Row, maps.Err)
			}
			empty[abi.PolicyKey](w, w.o.Policy)
			empty[abi.ClassKey](w, w.o.Classes)
			empty[abi.FQDNKey](w, w.o.FQDN)
		})
	})
}
