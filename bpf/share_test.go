package bpf

import (
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
)

// flood lets a container open n flows from different ports. It does not check each of them.
func (w *testbed) flood(t *testing.T, v family, p pod, n int) {
	t.Helper()
	f := v.out(p, v.outside, udp, 0, 7, 0)
	for i := range n {
		f.srcPort = uint16(1 + i)
		if verdict, _ := w.send(w.o.FromContainer, p, f, nil); verdict != passed {
			t.Fatalf("packet %d of the flood: verdict %d", i, verdict)
		}
	}
	w.events()
}

// TestFlowShare: a container that opens more flows than conntrack can hold does not evict
// those of others.
func TestFlowShare(t *testing.T) {
	families(t, func(t *testing.T, v family) {
		w := newTestbed(t, smallSizes())
		w.enforce(&w.a, abi.Ingress)
		w.enforce(&w.b, abi.Ingress, allow(v.world, udp, 53))
		// Its reply passes only because of its entry.
		out, answer := v.out(w.a, v.outside, udp, 1000, 80, 0), v.in(v.outside, w.a, udp, 80, 1000, 0)
		w.from(w.a, out).accepted(t, passed, abi.Egress)
		w.flood(t, v, w.b, 3000)
		w.to(w.a, answer).accepted(t, passed, abi.Ingress)

		// Flows beyond the share are known too, and there is still room for others.
		w.to(w.b, v.in(v.outside, w.b, udp, 7, 3000, 0)).accepted(t, passed, abi.Ingress)
		for port := range uint16(100) {
			out.srcPort, answer.dstPort = 2000+port, 2000+port
			w.from(w.a, out).accepted(t, passed, abi.Egress)
		}
		if n := w.o.shares.value.Holder[holderSlot(w.o.shares.value, abi.HolderOf(w.a.ifindex, abi.Egress))].Flows; n[0]+n[1] != 101 {
			t.Errorf("a is charged for %d flows, want 101", n)
		}
		// A host outside that floods b does not affect others either, nor b's share for its
		// own flows.
		f := v.in(v.outside, w.b, udp, 0, 53, 0)
		for i := range 3000 {
			f.srcPort = uint16(100 + i)
			w.send(w.o.ToContainer, w.b, f, nil)
		}
		w.events()
		for port := range uint16(100) {
			answer.dstPort = 2000 + port
			w.to(w.a, answer).accepted(t, passed, abi.Ingress)
		}
		refused := map[abi.HolderID]bool{}
		for _, r := range w.o.Refusals() {
			if r.Resource == abi.ShareFlows {
				refused[r.Holder] = true
			}
		}
		if len(refused) != 2 || !refused[abi.HolderOf(w.b.ifindex, abi.Egress)] || !refused[abi.HolderOf(w.b.ifindex, abi.Ingress)] {
			t.Errorf("refusals of %v, want both of b's holders", refused)
		}
	})
}

// TestRecount: a recount corrects the number of flows of each holder.
func TestRecount(t *testing.T) {
	w := newTestbed(t, smallSizes())
	v := family{outside: outside4, of: func(p pod) netip.Addr { return p.v4 }}
	w.flood(t, v, w.a, 10)
	for _, k := range keys[abi.CT4Key](w, w.o.CT4)[:4] {
		if err := w.o.CT4.Delete(k); err != nil {
			t.Fatal(err)
		}
	}
	count := w.o.Recount(0)
	w.flood(t, v, w.b, 3) // while the count is running
	for range 6 {
		count.Add(abi.HolderOf(w.a.ifindex, abi.Egress))
	}
	count.End()
	s := w.o.shares.value
	a, b := s.Holder[holderSlot(s, abi.HolderOf(w.a.ifindex, abi.Egress))], s.Holder[holderSlot(s, abi.HolderOf(w.b.ifindex, abi.Egress))]
	if a.Flows[0] != 6 || b.Flows[0] != 3 || s.Flows[0] != 9 {
		t.Errorf("a is charged for %d, b for %d, all for %d; want 6, 3 and 9", a.Flows[0], b.Flows[0], s.Flows[0])
	}
}

// TestEventShare: a container that fills the ring buffer leaves room for the events of
// others.
func TestEventShare(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.enforce(&w.a, abi.Egress)
	w.enforce(&w.b, abi.Egress)
	f := frame{srcMAC: w.a.mac, dstMAC: gateway, src: w.a.v4, dst: outside4, proto: udp, dstPort: 7}
	for round := range 2 {
		for range 1000 {
			w.send(w.o.FromContainer, w.a, f, nil)
		}
		fromB := f
		fromB.srcMAC, fromB.src = w.b.mac, w.b.v4
		w.send(w.o.FromContainer, w.b, fromB, nil)
		events := map[uint32]int{}
		for _, e := range w.events() {
			events[e.Endpoint]++
		}
		if events[w.b.value.ID] != 1 || events[w.a.value.ID] < 150 {
			t.Errorf("round %d: %d events of a, which wants all, and %d of b, which has 1", round, events[w.a.value.ID], events[w.b.value.ID])
		}
	}
}

// burst sends frames from a container, and counts those that pass. The shares of fragments grow again with time, so it
// enters the namespace only once: on a busy machine, that takes milliseconds.
func (w *testbed) burst(p pod, frames []frame) (passes int) {
	w.t.Helper()
	err := w.ns.Do(func() error {
		if err := onOneCPU(); err != nil {
			return err
		}
		for _, f := range frames {
			verdict, err := w.o.FromContainer.Run(&ebpf.RunOptions{Data: f.bytes(), Context: skbContext{Ifindex: p.ifindex}})
			if err != nil {
				return err
			}
			if verdict == passed {
				passes++
			}
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return passes
}

// TestFragmentShare: a container that sends many fragmented datagrams does not affect those
// of others, whose later fragments still find the entry of the first one.
func TestFragmentShare(t *testing.T) {
	sizes := smallSizes()
	sizes["fragments"] = 512
	w := newTestbed(t, sizes)
	fragments := func(p pod, id uint16) []frame {
		f := frame{srcMAC: p.mac, dstMAC: gateway, src: p.v4, dst: outside4, proto: udp, srcPort: 1, dstPort: 2, payload: make([]byte, 400)}
		return f.split(id, 0, 128)
	}
	first := fragments(w.a, 1)
	w.from(w.a, first[0]).accepted(t, passed, abi.Egress)
	var many []frame
	for id := range uint16(700) {
		many = append(many, fragments(w.b, id)...)
	}
	w.burst(w.b, many)
	w.events()
	w.from(w.a, first[1]).accepted(t, passed, abi.Egress)
	// Its own last datagrams also pass.
	w.from(w.b, fragments(w.b, 699)[1]).accepted(t, passed, abi.Egress)
}

// TestPartialShare: the host's network stack stores incomplete datagrams of all containers
// in one place. A container that sends many of them leaves room there for the others.
func TestPartialShare(t *testing.T) {
	families(t, func(t *testing.T, v family) {
		w := newTestbed(t, smallSizes())
		id := uint16(0)
		// send makes n datagrams for each pattern. Each has three fragments, and the pattern lists those to send.
		send := func(p pod, n int, patterns ...[]int) (passes int) {
			var frames []frame
			for range n {
				for _, which := range patterns {
					id++
					f := v.out(p, v.outside, udp, 1, 2, 0)
					f.payload = make([]byte, 600)
					fragments := f.split(id, 0, 200, 400)
					for _, i := range which {
						frames = append(frames, fragments[i])
					}
				}
			}
			passes = w.burst(p, frames)
			w.events()
			return passes
		}
		whole := func(p pod, when string) {
			t.Helper()
			if n := send(p, 1000, []int{0, 1, 2}); n != 3000 { // more than there is room for at the same time
				t.Fatalf("%s: %d of 3000 fragments of whole datagrams pass", when, n)
			}
		}
		whole(w.b, "before")
		passes := send(w.b, 500, []int{0}, []int{0, 2}, []int{0, 0, 2}, []int{0, 1, 1})
		if want := int(abi.PartialRoom / 2); passes < want || passes > want+want/2 {
			t.Errorf("%d fragments pass of datagrams that never come whole, want %d and some for the time that it took", passes, want)
		}
		whole(w.a, "while another has used up its share")
		var refused []Refusal
		for _, r := range w.o.Refusals() {
			if r.Resource == abi.ShareFragments {
				refused = append(refused, r)
			}
		}
		if len(refused) != 1 || refused[0].Holder != abi.HolderOf(w.b.ifindex, abi.Egress) || refused[0].Uses < refused[0].Limit {
			t.Errorf("refusals: %+v", refused)
		}
	})
}

// TestSamePort: both sides of a UDP conversation use the same port, and each may send
// because of its own rule. If one rule is removed, the other side can still send.
func TestSamePort(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		for _, first := range []bool{false, true} { // whether the side without a rule sends first
			w.forget()
			both := allow(abi.ClassPod, udp, 5060)
			w.enforce(&w.a, abi.Ingress, both)
			w.enforce(&w.b, abi.Ingress, both)
			ab, ba := v.out(w.a, v.of(w.b), udp, 5060, 5060, 0), v.out(w.b, v.of(w.a), udp, 5060, 5060, 0)
			w.from(w.a, ab).accepted(t, redirected, abi.Egress, abi.Ingress)
			w.from(w.b, ba).accepted(t, redirected, abi.Egress, abi.Ingress)
			w.enforce(&w.b, abi.Ingress)
			if first {
				w.from(w.a, ab).refused(t, abi.PolicyRevoked, abi.Ingress)
				w.from(w.a, ab).refused(t, abi.PolicyRevoked, abi.Ingress)
			}
			w.from(w.b, ba).accepted(t, redirected, abi.Egress, abi.Ingress)
			w.from(w.a, ab).accepted(t, redirected, abi.Egress, abi.Ingress) // now it is a reply
			// Without both rules, no packet passes.
			w.enforce(&w.a, abi.Ingress)
			w.from(w.b, ba).refused(t, abi.PolicyRevoked, abi.Ingress)
			w.from(w.a, ab).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
		}
	})
}
