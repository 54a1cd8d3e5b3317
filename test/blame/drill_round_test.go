package blame

import (
	"context"
	"fmt"
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// workingRequests is how many requests of each client succeed before a fault, and after its repair.
	workingRequests = 25
	// shortestFault is how long clients fail at least, also if the entry is right at once.
	shortestFault = 12 * time.Second
	// silenceAfterGivingUp is how long an entry must stay open without requests.
	silenceAfterGivingUp = 20 * time.Second
)

// round is the life of one fault in a scene.
type round struct {
	*scene
	wave *wave
	kind outageKind
	// givesUp says that the clients stop before the repair.
	givesUp bool
}

// play builds the scene, breaks it, judges the list, and repairs it. It calls isBuilt when the scene has its clients.
func (r *round) play(isBuilt func()) {
	breakIt := r.kind.build(r.scene)
	r.awaitInForce()
	isBuilt()
	r.startClients()
	r.awaitSuccess(time.Time{})
	timing.Sleep(r.Context(), time.Duration(r.r.IntN(4000))*time.Millisecond) // so that the faults of a wave come in any order

	brokenAt := time.Now()
	f := breakIt()
	repair := sync.OnceFunc(f.repair)
	defer repair()
	r.awaitInForce()
	inForceAt := time.Now()
	isListed := r.awaitCause(f, brokenAt)
	r.checkStaging(f, inForceAt)
	if r.givesUp && isListed {
		r.stopClients()
		r.wantOpenWithoutRequests()
		r.startClients()
	}
	repair()
	r.awaitInForce()
	r.awaitSuccess(time.Now())
	if isListed {
		r.wantClosed()
	}
}

func (r *round) awaitSuccess(after time.Time) {
	for _, c := range r.clients {
		r.Eventually("requests of "+c.name, func(context.Context) error {
			n := countRequests(after, c)
			if sinceFailure := countRequests(n.lastFailure, c); min(n.succeeded, sinceFailure.succeeded) < workingRequests {
				return fmt.Errorf("%v", n)
			}
			return nil
		})
	}
}

// checkStaging checks by the clients' counts that the fault is what its kind says.
func (r *round) checkStaging(f fault, since time.Time) {
	n := countRequests(since, r.clients...)
	r.Logf("%s: %v", r.namespace, n)
	if n.failed == 0 || f.partial != (n.succeeded > 0) {
		r.Errorf("the drill has not staged its fault: %v", n)
	}
}

// awaitCause reads the list until it has the right cause, or the clients have failed for listedWithin. It scores the round, and
// reports whether there is an entry.
func (r *round) awaitCause(f fault, brokenAt time.Time) (isListed bool) {
	var failingSince time.Time
	r.Eventually("a failed request", func(context.Context) error {
		n := countRequests(brokenAt, r.clients...)
		failingSince = n.firstFailure
		if n.failed == 0 {
			return fmt.Errorf("%v", n)
		}
		return nil
	})
	var rightAfter time.Duration
	for {
		list := r.wave.nextList(r)
		entries, age := list.entries[r.scene], list.askedAt.Sub(failingSince)
		isRight := len(entries) == 1 && f.misses(entries[0]) == ""
		if isRight && rightAfter == 0 && age <= listedWithin {
			rightAfter = max(age, time.Millisecond)
			r.Logf("right after %s: %s", rightAfter.Round(time.Second), describeOutage(entries[0]))
		}
		switch {
		case rightAfter > 0 && age >= shortestFault && isRight:
		case age < listedWithin:
			continue
		case len(entries) == 0:
			r.checkSilence(brokenAt)
		case isRight:
			r.Logf("right, but only after %s", age.Round(time.Second))
		default:
			r.Logf("not the right cause; want one entry with %s: %s", f.misses(entries[0]), describeOutage(entries[0]))
			rightAfter = 0
		}
		r.drill.score(r.kind.name, len(entries) > 0, rightAfter)
		return len(entries) > 0
	}
}

// checkSilence asks only about the scene's namespace, since the other faults of the wave decide the exit code of the whole list.
func (r *round) checkSilence(brokenAt time.Time) {
	var list varvev1.ListOutagesResponse
	code := r.ask(&list, "", "--socket", r.n1.Socket(), "audit", "outages", "--since", r.wave.since, "-n", r.namespace)
	n := countRequests(brokenAt, r.clients...)
	if code == 0 {
		r.Errorf(`"No outage" with exit code 0, but %v in %s`, n, time.Since(n.firstFailure).Round(time.Second))
		return
	}
	r.Logf("not listed in time, although %v; the exit code is now %d: %v", n, code, list.Doubts)
}

func (r *round) wantOpenWithoutRequests() {
	for stoppedAt := time.Now(); time.Since(stoppedAt) < silenceAfterGivingUp; {
		if entries := r.wave.nextList(r).entries[r.scene]; !anyOpen(entries) {
			r.Errorf("the cause stays, but none of %d entries is open %s after the clients gave up",
				len(entries), time.Since(stoppedAt).Round(time.Second))
			return
		}
	}
}

func (r *round) wantClosed() {
	for workingAt := time.Now(); ; {
		list := r.wave.nextList(r)
		switch entries := list.entries[r.scene]; {
		case len(entries) == 0:
			r.Error("the entry is gone after the repair")
		case !anyOpen(entries):
		case list.askedAt.Sub(workingAt) < listedWithin:
			continue
		default:
			r.Errorf("the entry is still open %s after the repair: %s", listedWithin, describeOutage(entries[0]))
		}
		return
	}
}
