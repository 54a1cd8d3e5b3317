package bpf

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// An expired address stays open for an endpoint while it has a connection to it. The programs and [Lookup.Held] agree.
func TestConnectionHoldsAnAddress(t *testing.T) {
	const api = abi.PeerCIDR | 0x11
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		var now unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
			t.Fatal(err)
		}
		key := abi.FQDNKey{Endpoint: w.a.value.ID, Addr: abi.AddrFrom(v.outside)}
		connect := func(ports ...uint16) {
			t.Helper()
			w.forget()
			w.learned(w.a, v.outside, 100, api)
			for _, port := range ports {
				w.from(w.a, v.out(w.a, v.outside, tcp, port, 443, syn)).accepted(t, passed, abi.Egress)
				w.to(w.a, v.in(v.outside, w.a, tcp, 443, port, syn|ack)).accepted(t, passed, abi.Ingress)
			}
			w.learned(w.a, v.outside, -1, api)
		}
		end := func(ports ...uint16) {
			for _, port := range ports {
				w.from(w.a, v.out(w.a, v.outside, tcp, port, 443, fin|ack))
				w.to(w.a, v.in(v.outside, w.a, tcp, 443, port, fin|ack))
			}
		}
		open := func(want bool) {
			t.Helper()
			l := Lookup{Objects: w.o}
			if got := l.Held(key, v.of(w.a), uint32(now.Sec)); got != want || l.Err != nil {
				t.Errorf("Held is %t, want %t: %v", got, want, l.Err)
			}
			r := w.from(w.a, v.out(w.a, v.outside, tcp, 50000, 443, syn))
			if !want {
				r.refused(t, abi.PolicyDefaultDeny, abi.Egress)
				return
			}
			r.accepted(t, passed, abi.Egress)
			w.from(w.a, v.out(w.a, v.outside, tcp, 50000, 443, rst))
		}
		note := func(ports ...uint16) {
			t.Helper()
			var all []abi.FlowSlot
			for _, port := range ports {
				all = append(all, abi.FlowSlotOf(tcp, port, 443))
			}
			if err := w.o.NoteFlows(key, v.of(w.a), all, uint32(now.Sec)); err != nil {
				t.Fatal(err)
			}
		}
		w.byName(&w.a, allow(api, tcp, 443))
		w.byName(&w.b, allow(api, tcp, 443))
		w.learned(w.b, v.outside, -1, api)

		connect(1, 2)
		open(true)
		w.from(w.a, v.out(w.a, v.outside, tcp, 3, 444, syn)).refused(t, abi.PolicyDefaultDeny, abi.Egress)
		w.from(w.b, v.out(w.b, v.outside, tcp, 1, 443, syn)).refused(t, abi.PolicyDefaultDeny, abi.Egress)
		end(2)
		open(true)
		end(1)
		open(false)

		// A pool shrinks to a connection that has no slot.
		connect(1, 2, 3, 4, 5)
		end(1, 2, 3, 4)
		open(true)
		note(1, 2, 3, 4, 5)
		open(true)
		end(5)
		open(false)
	})
}
