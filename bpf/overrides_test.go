package bpf

import (
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
)

// TestDecideWithOverrides compares abi.Decide with the programs, for tables with tiers: rows for DNS names have the class
// of the peer in their key, and replace its row.
func TestDecideWithOverrides(t *testing.T) {
	names := []uint64{abi.ClassOf(abi.ClassAny, 0x1100), abi.ClassOf(abi.ClassAny, 0x2200), abi.ClassOf(abi.ClassAny, 0x3300)}
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		rapid.Check(t, func(rt *rapid.T) {
			maps := Lookup{Objects: w.o}
			far := rapid.SampledFrom([]netip.Addr{v.outside, v.cidr, v.remote}).Draw(rt, "peer")
			q := abi.Question{Direction: abi.Egress, Peer: maps.Peer(abi.AddrFrom(far)), Protocol: tcp, Port: 80}
			flags := abi.PolicyFQDN | abi.PolicyNamesByClass |
				rapid.SampledFrom([]uint32{0, abi.PolicyEnforced, abi.PolicyAuditDefault, abi.PolicyEnforced | abi.PolicyAudit}).Draw(rt, "flags")
			w.forget()
			w.audit(&w.a, abi.Egress, flags, nil)
			ref := &w.a.value.Egress
			ref.ClassLens, ref.BaseLens = 1<<16, 1<<16
			w.put(w.o.Endpoints, abi.EndpointKey{Ifindex: w.a.ifindex}, w.a.value)
			class := abi.BaseClass(q.Peer)
			if rapid.Bool().Draw(rt, "peer has a class") {
				class = abi.ClassOf(class, 5)
				w.class(&w.a, abi.Egress, q.Peer, class)
			}
			var rows []abi.PolicyValue
			put := func(class uint64, verdict abi.Verdict, flags uint8) {
				if verdict != abi.VerdictDeny && rapid.Bool().Draw(rt, "audited") {
					flags |= abi.PolicyAudited
				}
				if verdict == abi.VerdictAllow {
					flags |= rapid.SampledFrom([]uint8{0, abi.PolicyL7, abi.PolicyPlain}).Draw(rt, "requests")
				}
				rows = append(rows, abi.PolicyValue{Row: uint64(len(rows) + 1), Verdict: verdict, Flags: flags})
				w.put(w.o.Policy, abi.PolicyKey{Table: ref.Table, Class: class, PortBE: [2]byte{0, 80}, Protocol: tcp, PortBits: 16}, rows[len(rows)-1])
			}
			put(class, rapid.SampledFrom([]abi.Verdict{abi.VerdictDeny, abi.VerdictAllow, abi.VerdictNone}).Draw(rt, "verdict"), 0)
			for _, n := range names {
				put(ref.NameClass(n, rapid.SampledFrom([]uint64{class, class, abi.ClassOf(abi.ClassPod, 6)}).Draw(rt, "class")),
					abi.VerdictAllow, abi.PolicyOverrides)
			}
			known := names[:rapid.IntRange(0, len(names)).Draw(rt, "names")]
			w.learned(w.a, far, 1000, known...)

			r := w.from(w.a, v.out(w.a, far, tcp, 40000, 80, syn))
			d := abi.Decide(&maps, ref, q, func() []uint64 { return known })
			why, audited, by := d.Outcome(flags)
			passes := why == abi.Forwarded || audited
			var got abi.Event
			if len(r.events) > 0 {
				got = r.events[len(r.events)-1]
			}
			switch {
			case maps.Err != nil:
				rt.Fatal(maps.Err)
			case passes && d.Verdict == abi.VerdictAllow && len(d.L7) > 0: // no proxy runs here
				why, passes, by = abi.ProxyMissing, false, nil
			}
			wrongRow := by != nil && why != abi.Forwarded && got.Row != by.Value.Row
			if got.Reason != why || (r.verdict != dropped) != passes || wrongRow {
				rt.Fatalf("flags %#x, rows %+v, %d names: decided %s by %+v, passes %t; programs: verdict %d, %s by row %d",
					flags, rows, len(known), why, by, passes, r.verdict, got.Reason, got.Row)
			}
			empty[abi.PolicyKey](w, w.o.Policy)
			empty[abi.ClassKey](w, w.o.Classes)
			empty[abi.FQDNKey](w, w.o.FQDN)
		})
	})
}
