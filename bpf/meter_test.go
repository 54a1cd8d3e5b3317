package bpf

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

func (w *testbed) meters() *Meters {
	w.t.Helper()
	m, err := w.o.OpenMeters()
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		if err := m.Close(); err != nil {
			w.t.Error(err)
		}
	})
	return m
}

// ownedMeter returns the only meter that a connection has.
func ownedMeter(t *testing.T, meters *Meters) (found *abi.Meter) {
	t.Helper()
	for i := range meters.All {
		if meters.All[i].Owner.Load()&abi.MeterOwned == 0 {
			continue
		}
		if found != nil {
			t.Fatal("two meters have an owner")
		}
		found = &meters.All[i]
	}
	if found == nil {
		t.Fatal("no meter has an owner")
	}
	return found
}

// The reply takes the second meter, so only the record says who the client is and what it has dialled.
func TestAConnectionGetsAnotherMeter(t *testing.T) {
	w := newTestbed(t, smallSizes())
	meters := w.meters()
	families(t, func(t *testing.T, v family) {
		w.serve(v, v.cidr)
		service, backend := netip.AddrPortFrom(serviceOf(v), 80), netip.AddrPortFrom(v.of(w.b), 8080)
		putService(t, w.o, abi.ScopeInside, tcp, service, abi.FrontendValue{Set: 90}, abi.BackendHere, backend)
		w.from(w.a, v.out(w.a, service.Addr(), tcp, 40000, 80, syn))
		first := ownedMeter(t, meters)
		first.Owner.Store(abi.MeterRetired)
		reply := v.out(w.b, v.of(w.a), tcp, 8080, 40000, syn|ack)
		w.from(w.b, reply)
		w.to(w.a, v.in(v.of(w.b), w.a, tcp, 8080, 40000, syn|ack)) // as behind a bridge, it passes both hooks
		second := ownedMeter(t, meters)
		defer second.Owner.Store(abi.MeterRetired)

		describe := func(m *abi.Meter) [5]any {
			e := &m.Opening.Event
			return [5]any{record.End(e.Src, e.SrcPortBE), record.End(e.Dst, e.DstPortBE), e.Direction, e.Type, m.Opening.Dialled}
		}
		if describe(first) != describe(second) || second.Opening.Dialled.PortBE != portBE(80) {
			t.Errorf("the first meter has %v, the second %v", describe(first), describe(second))
		}
		want := abi.Amount{Packets: 1, Bytes: uint64(len(reply.packet()))}
		if second.Sent[1-second.Client] != want || second.Sent[second.Client].Packets != 0 {
			t.Errorf("the second meter has %+v with the client at %d, want %+v from the server", second.Sent, second.Client, want)
		}
	})
}

func TestAFloodLeavesMetersForOthers(t *testing.T) {
	sizes := smallSizes()
	sizes["meters"] = 129
	w := newTestbed(t, sizes)
	meters := w.meters()
	held := func(p pod) int32 { return meters.Use.Held[abi.HolderOf(p.ifindex, abi.Egress)].Load() }
	for port := range uint16(200) {
		w.send(w.o.FromContainer, w.a, frame{srcMAC: w.a.mac, dstMAC: gateway, src: w.a.v4, dst: remote4, proto: udp, dstPort: 1 + port}, nil)
	}
	for port := range uint16(10) {
		w.send(w.o.FromContainer, w.b, frame{srcMAC: w.b.mac, dstMAC: gateway, src: w.b.v4, dst: remote4, proto: udp, dstPort: 1 + port}, nil)
	}
	if held(w.a) != 64 || held(w.b) < 5 || meters.Use.Missed.Load() < 136 {
		t.Errorf("the flood has %d meters, the other container %d; %d packets got none", held(w.a), held(w.b), meters.Use.Missed.Load())
	}
}
