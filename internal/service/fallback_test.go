package service

import (
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

func TestGoodHealthCostsNoWatch(t *testing.T) {
	simulate(t, func(w *simulation) {
		w.after(2, func() { w.logErr = errDown }) // an election
		w.after(60, func() { w.logErr = nil })
		w.after(60, func() { w.apiErr = errDown })
		w.after(60, func() { w.apiErr = nil })
		if w.watches > 0 || len(w.notes) > 0 {
			w.Errorf("%d watches, %d notes", w.watches, len(w.notes))
		}
	})
}

func TestBackendsFollowUntilTheLogHasCaughtUp(t *testing.T) {
	simulate(t, func(w *simulation) {
		var during, between []func() string
		for _, fail := range []func(){func() { w.logErr = errDown }, func() { w.noFollower = true }} {
			w.after(1, func() { w.commit(slice("web", 130)) })
			between = append(between, w.audit())
			w.after(30, func() {})
			w.after(25, func() { fail(); w.slice = slice("second", 131) })
			w.reaches(131)
			w.after(300, func() { w.slice = slice("third", 132) })
			w.reaches(132)
			during = append(during, w.audit())
			if _, err := w.fallback.check(w.Context()); (err != nil) != w.noFollower {
				w.Errorf("the check: %v", err)
			}
			w.after(30, func() { w.logErr, w.noFollower = nil, false })
			w.after(0, func() { w.commit(slice("second", 131)) })
			w.reaches(132)
			w.after(5, func() { w.commit(w.slice) })
			if _, err := os.Stat(w.fallback.Overlay.path); err == nil || w.inForce.IsDraft() || w.fallback.watches.Load() {
				w.Fatal("the fallback has not ended")
			}
		}
		for i := range during {
			if !strings.Contains(during[i](), "node n1 took the backends of service default/web") || between[i]() != "" {
				w.Errorf("before fallback %d: %q; during it: %q", i, between[i](), during[i]())
			}
		}
	})
}

// A node that is cut off enforces older policies, also if no backend changes.
func TestAuditsDoubtAllThatPassesTheNode(t *testing.T) {
	simulate(t, func(w *simulation) {
		view, now := w.view(), time.Now().UnixNano()
		w.after(10, func() { w.logErr = errDown })
		w.after(10, func() { w.logErr = nil })
		for pod, want := range map[string]bool{"client": true, "db": false} {
			e, _ := view.Endpoint(fsm.EndpointRef{Namespace: "default", Name: pod})
			a := &verdict.Answer{Question: verdict.Question{To: verdict.Party{Endpoint: e}}, Revision: view.Revision()}
			if got := fallbacknote.Caveat(w.Context(), w, w.view, a, now); (got != "") != want {
				w.Errorf("to %s: %q", pod, got)
			}
		}
		if fallbacknote.UnknownPods(w.Context(), w, w.view(), view.Revision(), now) == "" {
			w.Error("the log claims to know all pods")
		}
	})
}

func TestARestartKeepsTheBackends(t *testing.T) {
	simulate(t, func(w *simulation) {
		w.after(10, func() { w.logErr, w.slice = errDown, slice("second", 131) })
		during := w.audit()
		w.stop()
		w.apiErr = errDown
		w.start()
		w.reaches(131)
		w.after(300, func() {})
		w.reaches(131)
		if w.fallback.Overlay.Period().Caveat("n1", w.ask(w.view()), time.Now().UnixNano()) == "" {
			w.Error("the node's own audit has no caveat")
		}

		w.stop() // an older release runs, and does not know the file
		w.commit(slice("third", 132))
		w.start()
		w.reaches(132)
		if w.after(20, func() { w.logErr = nil }); during() == "" {
			w.Error("the note is lost")
		}
	})
}

func TestADamagedFileMakesAuditsDoubt(t *testing.T) {
	simulate(t, func(w *simulation) {
		before := w.audit()
		w.stop()
		if err := os.WriteFile(w.fallback.Overlay.path, []byte(`{"lists": [`), 0o600); err != nil {
			w.Fatal(err)
		}
		w.start()
		if w.after(2, func() {}); before() == "" {
			w.Error("no caveat")
		}
	})
}

func TestTheLogReplacesAWatchThatIsDead(t *testing.T) {
	simulate(t, func(w *simulation) {
		w.after(10, func() { w.logErr, w.slice = errDown, slice("second", 131) })
		w.after(20, func() { w.logErr, w.apiErr = nil, errDown; w.commit(slice("third", 132)) })
		w.reaches(132)
	})
}

func TestANewBackendRevivesItsNode(t *testing.T) {
	simulate(t, func(w *simulation) {
		w.after(0, func() { w.dead = true }) // it does not answer probes
		dead := &eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: &eventpb.NodeAssessed{Name: "n2", Dead: true}}}
		w.after(10, func() { w.log.Admin(dead); w.logErr = errDown })
		w.reaches(0)
		w.after(2, func() { w.slice = slice("second", 131) })
		w.reaches(131)
	})
}

func TestNothingDeniedPasses(t *testing.T) {
	const (
		all     = "egress: [{toEntities: [all]}]"
		denyWeb = all + ", egressDeny: [{toEndpoints: [{matchLabels: {app: web}}]}]"
		onlyDB  = "egress: [{toEndpoints: [{matchLabels: {app: db}}]}]"
	)
	for name, c := range map[string]struct {
		rules    string
		at, want byte
		owner    string // of the address, by the list of pods
	}{
		"allowed for any pod":        {all, 131, 131, "next"},
		"denied by labels":           {denyWeb, 131, 0, "next"},
		"only the world":             {"egress: [{toEntities: [world]}]", 131, 0, "next"},
		"outside of all ranges":      {denyWeb, 200, 0, "next"},
		"outside, without policies":  {"", 200, 200, "next"},
		"address of an allowed pod":  {onlyDB, 140, 0, "next"},
		"the same, without policies": {"", 140, 140, "next"},
		"a user's wrong list":        {onlyDB, 140, 0, "db"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(w *simulation) {
				w.after(10, func() {
					if c.rules != "" {
						w.log.Admin(testevent.Policies(w.T,
							"apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {name: p}\nspec: {endpointSelector: {}, "+c.rules+"}")...)
					}
					w.pods = map[netip.Addr]*eventpb.WorkloadSet{
						netip.AddrFrom4([4]byte{10, 0, 0, c.at}): {Ref: &eventpb.EndpointRef{Name: c.owner}, Uid: c.owner},
					}
					w.logErr, w.slice = errDown, slice("next", c.at)
				})
				w.reaches(c.want)
				_, stays := w.inForce.Endpoint(fsm.EndpointRef{Namespace: "default", Name: "db"})
				if stays != (c.at != 140 || c.owner == "db") {
					w.Errorf("db stays: %t", stays)
				}
			})
		})
	}
}
