package bpf

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
)

// TestNewFlowsAreJudged: each new flow is judged by the rows of that moment, even if no
// generation has increased yet.
func TestNewFlowsAreJudged(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.unraised = true
	families(t, func(t *testing.T, v family) {
		w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, tcp, 80))
		w.from(w.a, v.out(w.a, v.of(w.b), tcp, 40000, 80, syn)).accepted(t, redirected, abi.Egress, abi.Ingress)
		w.enforce(&w.b, abi.Ingress)
		w.from(w.a, v.out(w.a, v.of(w.b), tcp, 40001, 80, syn)).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
	})
}

// TestPortsUsedAgain: the next connection between the same ports is allowed and recorded like
// the first one. It is judged by itself, from whichever end it is opened.
func TestPortsUsedAgain(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.config(func(c *abi.Config) { c.NewFlowEvents = true })
	families(t, func(t *testing.T, v family) {
		w.forget()
		w.enforce(&w.a, abi.Egress, allow(abi.ClassPod, tcp, 80))
		w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, tcp, 80))
		w.enforce(&w.a, abi.Ingress)
		opens, resets := v.out(w.a, v.of(w.b), tcp, 40000, 80, syn), v.out(w.a, v.of(w.b), tcp, 40000, 80, rst)
		first := w.from(w.a, opens)
		first.accepted(t, redirected, abi.Egress, abi.Ingress)
		w.from(w.a, resets)

		again := w.from(w.a, opens)
		again.accepted(t, redirected, abi.Egress, abi.Ingress)
		a, b := first.events[0], again.events[0]
		if a.TimeNS = b.TimeNS; a != b {
			t.Errorf("the second connection has event %+v, the first %+v", b, a)
		}
		if ct := w.flow(); (ct.Side[0].TCP|ct.Side[1].TCP)&rst != 0 {
			t.Errorf("the entry still belongs to the closed connection: %+v", ct)
		}
		w.from(w.a, resets)
		w.from(w.b, v.out(w.b, v.of(w.a), tcp, 80, 40000, syn)).refused(t, abi.PolicyDefaultDeny, abi.Ingress)

		w.enforce(&w.b, abi.Ingress)
		w.from(w.a, opens).refused(t, abi.PolicyDefaultDeny, abi.Ingress)
	})
}

// TestFlowsFollowTheModel compares many flows with the model while tables change.
func TestFlowsFollowTheModel(t *testing.T) {
	sizes := smallSizes()
	sizes["policy"] = 1 << 16 // room for all tables that ever existed in the test
	w := newTestbed(t, sizes)
	families(t, func(t *testing.T, v family) {
		rapid.Check(t, func(rt *rapid.T) { w.flowAfterFlow(rt, v) })
	})
}

func (w *testbed) flowAfterFlow(rt *rapid.T, v family) {
	tables := map[abi.Direction][]row{}
	change := func(rt *rapid.T, d abi.Direction, p *pod) {
		var rows []row
		for i, port := range []uint16{80, 81} {
			if verdict := rapid.SampledFrom([]abi.Verdict{abi.VerdictNone, abi.VerdictAllow, abi.VerdictDeny}).Draw(rt, "verdict"); verdict != abi.VerdictNone {
				rows = append(rows, row{[]uint64{abi.ClassPod, abi.ClassAny}[i], tcp, port, 16, verdict})
			}
		}
		tables[d] = rows
		w.enforce(p, d, rows...)
	}
	change(rt, abi.Egress, &w.a)
	change(rt, abi.Ingress, &w.b)
	w.enforce(&w.b, abi.Egress)
	srcPort := uint16(40000)
	rt.Repeat(map[string]func(*rapid.T){
		"egress":  func(rt *rapid.T) { change(rt, abi.Egress, &w.a) },
		"ingress": func(rt *rapid.T) { change(rt, abi.Ingress, &w.b) },
		"flow": func(rt *rapid.T) {
			port := rapid.SampledFrom([]uint16{80, 81}).Draw(rt, "port")
			srcPort++
			r := w.from(w.a, v.out(w.a, v.of(w.b), tcp, srcPort, port, syn))
			reason, ok := model(tables[abi.Egress], abi.ClassPod, true, tcp, port)
			d := abi.Egress
			if ok {
				reason, ok = model(tables[abi.Ingress], abi.ClassPod, true, tcp, port)
				d = abi.Ingress
			}
			if passed := r.verdict == redirected; passed != ok {
				rt.Fatalf("port %d of %v: verdict %d, want admitted %v", port, tables, r.verdict, ok)
			}
			if !ok && (len(r.events) != 1 || r.events[0].Reason != reason || r.events[0].Direction != d) {
				rt.Fatalf("port %d of %v: events %+v, want one of %v %v", port, tables, r.events, reason, d)
			}
		},
	})
	w.forget()
}

// model is the rule that the programs follow, without lens masks and hash look-ups. Within
// a class, the row with the longest port prefix counts, and one for protocol 0 only if
// there is no other. It searches the class, its base class and ClassAny.
func model(rows []row, class uint64, enforced bool, proto uint8, port uint16) (abi.Reason, bool) {
	find := func(class uint64) abi.Verdict {
		best, verdict := -2, abi.VerdictNone
		for _, r := range rows {
			rank := int(r.bits)
			if r.proto == 0 {
				rank = -1
			} else if r.proto != proto || (port^r.port)>>(16-r.bits) != 0 {
				continue
			}
			if r.class == class && rank > best {
				best, verdict = rank, r.verdict
			}
		}
		return verdict
	}
	verdict := max(find(class), find(abi.BaseOf(class)), find(abi.ClassAny)) // deny is the highest value
	switch {
	case verdict == abi.VerdictDeny:
		return abi.PolicyDenied, false
	case verdict == abi.VerdictAllow || !enforced:
		return 0, true
	}
	return abi.PolicyDefaultDeny, false
}
