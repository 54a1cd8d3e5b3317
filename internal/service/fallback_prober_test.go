package service

import (
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// spare is the last byte of a backend on n1. It terminates, so it is used only without the one on n2.
const spare = 3

// onBoth runs a test with an orchestrator, and without one.
func onBoth(t *testing.T, test func(*simulation)) {
	t.Helper()
	for _, onHosts := range []bool{false, true} {
		simulate(t, func(w *simulation) {
			w.stop()
			w.onHosts = onHosts
			w.log.Node("n1", testevent.Endpoint("n1", "spare", spare))
			w.commit(spareList(true))
			w.start()
			test(w)
		})
	}
}

func spareList(serving bool) *eventpb.BackendsChanged {
	list := slice("spare", spare)
	list.Ref.Name = "web-b"
	b := list.Changed[0]
	b.Node, b.Ready, b.Terminating, b.Serving = "n1", false, true, serving
	return list
}

func (w *simulation) assess(dead bool) {
	w.log.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: &eventpb.NodeAssessed{Name: "n2", Dead: dead}}})
}

func TestNodeWithALeaderProbesNobody(t *testing.T) {
	onBoth(t, func(w *simulation) {
		w.after(2, func() { w.logErr, w.dead = errDown, true }) // an election
		w.after(60, func() { w.logErr = nil })
		if w.probes > 0 || len(w.notes) > 0 {
			w.Errorf("%d probes, %d notes", w.probes, len(w.notes))
		}
	})
}

func TestNodeWithoutALeaderLeavesOutDeadMachines(t *testing.T) {
	onBoth(t, func(w *simulation) {
		before := w.audit()
		w.after(60, func() {})
		w.after(10, func() { w.logErr = errDown })
		w.reaches(130)
		w.after(3, func() { w.dead = true })
		w.reaches(spare)
		during := w.audit()
		line, err := w.fallback.check(w.Context())
		if err != nil || !strings.Contains(line, "n2 is dead") {
			w.Errorf("the check says %q, %v", line, err)
		}

		w.stop()
		w.start()
		for range 10 {
			w.reaches(spare)
			w.after(1, func() {})
		}
		w.after(3, func() { w.dead = false })
		w.reaches(130)

		// The new leader needs some time to find the same.
		w.after(3, func() { w.dead = true })
		w.after(10, func() { w.logErr = nil })
		w.reaches(spare)
		w.after(5, func() { w.assess(true) })
		w.reaches(spare)
		if w.inForce.IsDraft() || w.fallback.watches.Load() {
			w.Error("the fallback has not ended")
		}
		if before() != "" || !strings.Contains(during(), "node n1 had no leader, and chose the backends of service default/web itself") {
			w.Errorf("the caveat before is %q, and meanwhile %q", before(), during())
		}
	})
}

func TestNodeWithoutALeaderUsesAMachineThatIsBack(t *testing.T) {
	onBoth(t, func(w *simulation) {
		w.after(10, func() { w.dead, w.logErr = true, errDown; w.assess(true) })
		w.reaches(spare)
		w.after(3, func() { w.dead = false })
		w.reaches(130)
	})
}

func TestLeaderThatDisagreesCounts(t *testing.T) {
	onBoth(t, func(w *simulation) {
		w.after(10, func() { w.dead, w.logErr = true, errDown })
		during := time.Now().UnixNano()
		w.after(40, func() { w.logErr = nil })
		w.reaches(130)
		doubt := fallbacknote.UnknownPods(w.Context(), w, w.view(), 1, during)
		if (doubt == "") != w.onHosts {
			w.Errorf("on hosts: %t; the doubt about pods is %q", w.onHosts, doubt)
		}
	})
}

// The node may be the one that is cut off. Then routers send it clients as soon as it is back.
func TestProbesLeaveAServiceItsLastBackend(t *testing.T) {
	onBoth(t, func(w *simulation) {
		w.after(1, func() { w.commit(spareList(false)) })
		w.after(10, func() { w.dead, w.logErr = true, errDown })
		if !w.inForce.Condition("n2").Dead {
			w.Fatal("the probes have not found n2 dead")
		}
		w.reaches(130)
	})
}
