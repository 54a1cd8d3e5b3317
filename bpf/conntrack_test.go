package bpf

import (
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// lifetime returns the remaining seconds of the only flow.
func (w *testbed) lifetime() int64 {
	w.t.Helper()
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		w.t.Fatal(err)
	}
	return int64(w.flow().ExpiresSeconds) - now.Sec
}

func TestLifetimes(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.config(func(c *abi.Config) {
		c.TCPEstablishedSeconds, c.TCPSynSeconds, c.TCPClosingSeconds, c.OtherSeconds = 4000, 300, 100, 200
	})
	type step struct {
		reply bool
		flags uint8 // for SCTP the chunk type
		want  int64
	}
	for _, tt := range []struct {
		name  string
		proto uint8
		steps []step
	}{
		{"TCP orderly", tcp, []step{{false, syn, 300}, {false, syn, 300}, {true, syn | ack, 4000}, {false, ack, 4000}, {false, fin | ack, 4000}, {true, ack, 4000}, {true, fin | ack, 100}, {false, ack, 100}}},
		{"TCP refused", tcp, []step{{false, syn, 300}, {true, rst | ack, 100}}},
		{"TCP aborted", tcp, []step{{false, syn, 300}, {true, syn | ack, 4000}, {false, rst, 100}}},
		{"TCP reused after FIN", tcp, []step{{false, syn, 300}, {true, fin | ack, 4000}, {false, syn, 300}}},
		{"UDP", udp, []step{{false, 0, 200}, {true, 0, 200}, {false, 0, 200}}},
		{"SCTP orderly", sctp, []step{{false, 1, 300}, {true, 2, 4000}, {false, 0, 4000}, {false, 7, 4000}, {true, 8, 100}, {false, 14, 100}}},
		{"SCTP aborted", sctp, []step{{false, 1, 300}, {true, 2, 4000}, {true, 6, 100}}},
		{"SCTP again after SHUTDOWN", sctp, []step{{false, 1, 300}, {true, 2, 4000}, {false, 7, 4000}, {false, 1, 300}}},
		{"SCTP restart of a live one", sctp, []step{{false, 1, 300}, {true, 2, 4000}, {false, 1, 4000}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			families(t, func(t *testing.T, v family) {
				w.forget()
				for i, s := range tt.steps {
					request, reply := v.out(w.a, v.of(w.b), tt.proto, 40000, 80, s.flags), v.out(w.b, v.of(w.a), tt.proto, 80, 40000, s.flags)
					request.chunk, reply.chunk = s.flags, s.flags
					if s.reply {
						w.from(w.b, reply).accepted(t, redirected, abi.Egress, abi.Ingress)
					} else {
						w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)
					}
					if got := w.lifetime(); got > s.want+1 || got < s.want-2 {
						t.Errorf("step %d: %d s left, want %d", i, got, s.want)
					}
				}
			})
		})
	}
}

// TestReplyNeedsNoRule: the reply in an allowed flow passes, even if the replying side may
// not open flows itself. Without the flow, it does not pass.
func TestReplyNeedsNoRule(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.forget()
		w.enforce(&w.a, abi.Egress, allow(abi.ClassPod, tcp, 80))
		w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, tcp, 80))
		w.enforce(&w.a, abi.Ingress)
		w.enforce(&w.b, abi.Egress)
		request, reply := v.out(w.a, v.of(w.b), tcp, 40000, 80, syn), v.out(w.b, v.of(w.a), tcp, 80, 40000, syn|ack)
		w.from(w.b, reply).refused(t, abi.PolicyDefaultDeny, abi.Egress)
		w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.from(w.b, reply).accepted(t, redirected, abi.Egress, abi.Ingress)
		// An expired flow has no effect any more.
		w.editFlow(func(ct *abi.CTValue) { ct.ExpiresSeconds = 1 })
		w.from(w.b, reply).refused(t, abi.PolicyDefaultDeny, abi.Egress)
	})
}

// TestOpeningFromTheOtherSide: only an opening packet shows who opens a flow. An existing
// flow does not allow the other side to open one with the same ports.
func TestOpeningFromTheOtherSide(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		for _, proto := range []uint8{tcp, sctp} {
			w.forget()
			w.enforce(&w.b, abi.Egress)
			ab, ba := v.out(w.a, v.of(w.b), proto, 40000, 80, syn), v.out(w.b, v.of(w.a), proto, 80, 40000, syn)
			ab.chunk, ba.chunk = 1, 1
			w.from(w.a, ab).accepted(t, redirected, abi.Egress, abi.Ingress)
			was := w.flow()
			w.from(w.b, ba).refused(t, abi.PolicyDefaultDeny, abi.Egress)
			if w.flow() != was {
				t.Errorf("a refused packet changed the flow: %+v, was %+v", w.flow(), was)
			}
			w.enforce(&w.b, abi.Egress, allow(abi.ClassPod, proto, 40000))
			w.from(w.b, ba).accepted(t, redirected, abi.Egress, abi.Ingress)
			if f := w.flow(); f.Flags != abi.CTOrigin|abi.CTHome {
				t.Errorf("flags %d, want that b has opened the flow", f.Flags)
			}
		}
	})
}

// TestRevocation changes the policy of a live flow, and checks both sides.
func TestRevocation(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		for _, bumped := range []netip.Addr{v.of(w.a), v.of(w.b)} {
			w.forget()
			http := allow(abi.ClassPod, tcp, 80)
			w.unraised = false
			w.policy(&w.a, abi.Egress, false)
			w.enforce(&w.b, abi.Egress)
			w.enforce(&w.b, abi.Ingress, http)
			w.unraised = true
			request, reply := v.out(w.a, v.of(w.b), tcp, 40000, 80, syn), v.out(w.b, v.of(w.a), tcp, 80, 40000, ack)
			bump := func() { w.o.BumpGenerations(abi.AddrFrom(bumped)) }
			w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)
			request.flags = ack
			before := w.flow().Generation

			// Another policy also allows the flow: it continues, and is judged only once.
			w.enforce(&w.b, abi.Ingress, row{abi.ClassPod, tcp, 90, 16, abi.VerdictDeny}, http)
			bump()
			w.from(w.b, reply).accepted(t, redirected, abi.Egress, abi.Ingress)
			if f := w.flow(); f.Generation != before+1 || f.Row != 2 {
				t.Errorf("generation %d row %d, want %d and 2", f.Generation, f.Row, before+1)
			}
			w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)

			// Without a new generation, it is not judged.
			w.enforce(&w.b, abi.Ingress)
			w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)

			// The flow is no longer allowed: it ends at the next packet, which may be a
			// reply. After that, packets are dropped in both directions.
			bump()
			r := w.from(w.b, reply)
			if r.refused(t, abi.PolicyRevoked, abi.Ingress); r.events[0].Endpoint != w.b.value.ID || r.events[0].Table != w.table {
				t.Errorf("revoked by endpoint %d table %d, want b's", r.events[0].Endpoint, r.events[0].Table)
			}
			if w.flow().Flags&abi.CTDenied == 0 {
				t.Error("the flow is not marked as denied")
			}
			// Each later drop names the same policy as the first one.
			for _, later := range []result{w.from(w.a, request), w.from(w.b, reply)} {
				later.refused(t, abi.PolicyRevoked, abi.Ingress)
				if e := later.events[0]; e.Endpoint != w.b.value.ID || e.Table != w.table || e.SrcPeer == 0 || e.DstPeer == 0 {
					t.Errorf("a later drop is %+v, want b's endpoint and table, and both peers", e)
				}
			}

			// A flow in the other direction would be allowed, but a has opened this one.
			w.policy(&w.b, abi.Egress, false)
			bump()
			w.from(w.b, reply).refused(t, abi.PolicyRevoked, abi.Ingress)

			// The flow is allowed again.
			w.enforce(&w.b, abi.Ingress, http)
			bump()
			w.from(w.b, reply).accepted(t, redirected, abi.Egress, abi.Ingress)
			w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)
			if w.flow().Flags&abi.CTDenied != 0 {
				t.Error("the flow is still marked as denied")
			}
		}
	})
}

// TestRevocationThroughHost does the same for a flow whose other side is not local.
func TestRevocationThroughHost(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.forget()
		w.enforce(&w.a, abi.Ingress, allow(v.world, udp, 53))
		w.enforce(&w.a, abi.Egress)
		in, out := v.in(v.outside, w.a, udp, 5000, 53, 0), v.out(w.a, v.outside, udp, 53, 5000, 0)
		w.to(w.a, in).accepted(t, passed, abi.Ingress)
		w.from(w.a, out).accepted(t, passed, abi.Egress)
		w.o.BumpAllGenerations()
		w.from(w.a, out).accepted(t, passed, abi.Egress)
		w.enforce(&w.a, abi.Ingress)
		w.o.BumpAllGenerations()
		w.from(w.a, out).refused(t, abi.PolicyRevoked, abi.Ingress)
		w.to(w.a, in).refused(t, abi.PolicyRevoked, abi.Ingress)
	})
}

// TestMovedEndpoint: another container has the address now.
func TestMovedEndpoint(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.forget()
		request, reply := v.out(w.a, v.of(w.b), udp, 1, 53, 0), v.out(w.b, v.of(w.a), udp, 53, 1, 0)
		w.from(w.a, request).accepted(t, redirected, abi.Egress, abi.Ingress)
		was := w.b
		w.b.mac, w.b.value.MAC = mac{2, 0, 0, 0, 0, 0xc}, mac{2, 0, 0, 0, 0, 0xc}
		w.policy(&w.b, abi.Ingress, false)
		w.o.BumpGenerations(abi.AddrFrom(v.of(w.b)))
		r := w.from(w.a, request)
		r.accepted(t, redirected, abi.Egress, abi.Ingress)
		if mac(r.out[:6]) != w.b.mac {
			t.Errorf("goes to %x, want the new %x", r.out[:6], w.b.mac)
		}
		w.from(w.b, reply).refused(t, abi.SpoofedMAC, abi.Egress)
		reply.srcMAC = w.b.mac
		w.from(w.b, reply).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.b = was
		w.policy(&w.b, abi.Ingress, false)
	})
}

// TestGenerationSlots compares the slot in Go with that of the programs, for addresses in
// many slots. Flows must always notice a new generation.
func TestGenerationSlots(t *testing.T) {
	w := newTestbed(t, smallSizes())
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		var b6 [16]byte
		for i := range b6 {
			b6[i] = byte(rnd.Uint32())
		}
		b6[0] = 0x20
		b4 := [4]byte{20, b6[1], b6[2], b6[3]}
		for _, f := range []frame{
			{src: w.a.v4, dst: netip.AddrFrom4(b4)},
			{src: w.a.v6, dst: netip.AddrFrom16(b6)},
		} {
			w.forget()
			f.srcMAC, f.dstMAC, f.proto = w.a.mac, gateway, udp
			w.from(w.a, f).accepted(t, passed, abi.Egress)
			was := w.flow().Generation
			w.o.BumpGenerations(abi.AddrFrom(f.dst), abi.AddrFrom(f.dst))
			w.from(w.a, f).accepted(t, passed, abi.Egress)
			if got := w.flow().Generation; got != was+1 {
				t.Errorf("%s: generation %d after one bump of %d", f.dst, got, was)
			}
		}
	}
}

// TestConntrackFull loads the same programs with a table that cannot evict old flows.
func TestConntrackFull(t *testing.T) {
	w := newTestbed(t, smallSizes())
	spec, err := loadEndpoint()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sizeMaps(spec, smallSizes(), filepath.Join(w.o.dir, "maps")); err != nil {
		t.Fatal(err)
	}
	replacements := w.o.Maps()
	delete(replacements, "ct4")
	for _, m := range spec.Maps {
		m.Pinning = ebpf.PinNone
	}
	spec.Maps["ct4"].Type, spec.Maps["ct4"].MaxEntries = ebpf.Hash, 1
	c, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: replacements})
	if err != nil {
		t.Fatalf("%+v", err)
	}
	defer c.Close()
	f := frame{srcMAC: w.a.mac, dstMAC: gateway, src: w.a.v4, dst: w.b.v4, proto: udp, srcPort: 1}
	w.run(c.Programs["from_container"], w.a, f).accepted(t, redirected, abi.Egress, abi.Ingress)
	f.srcPort = 2
	w.run(c.Programs["from_container"], w.a, f).refused(t, abi.CTFull, abi.Ingress)
}
