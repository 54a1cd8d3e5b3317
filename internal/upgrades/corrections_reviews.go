package upgrades

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	// namedConnections is how many connections `varve status` names for a correction.
	namedConnections = 3
	// restShare keeps the reviews to a small share of one CPU: the pause after one is so many times as long.
	restShare   = 100
	longestRest = 5 * time.Minute
	// replayEvery is how long the flows that a replay has found count, unless a policy changes.
	replayEvery = 10 * time.Minute
)

// review is what a node knows about the effect of a missing correction.
type review struct {
	possible bool     // [IsPossible]
	byRules  []string // some connections of today's workloads and nodes that would change
	byFlows  []string // the same for recorded flows; only the leader looks for these
	err      error

	replayed   fsm.View
	replayedAt time.Time
}

// reviews has the last review of each correction. One goroutine writes it, and any may call describe.
type reviews struct {
	mu       sync.Mutex
	of       map[fsm.Correction]review
	view     fsm.View
	revision log.Revision  // of the last complete comparison
	took     time.Duration // by that comparison
}

func (r *reviews) get(x fsm.Correction) (review, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found, ok := r.of[x]
	return found, ok
}

func (r *reviews) set(x fsm.Correction, found review) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of == nil {
		r.of = map[fsm.Correction]review{}
	}
	r.of[x] = found
}

// noteWithoutRisk reviews the corrections that concern no policy. That takes no time.
func (r *reviews) noteWithoutRisk(view fsm.View) {
	for _, x := range ImpactOfCorrections() {
		if !IsPossible(view, x) {
			r.set(x, review{})
		}
	}
}

// compareRules reviews all missing corrections by the rules of a View.
func (r *reviews) compareRules(ctx context.Context, view fsm.View) {
	if r.revision == view.Revision() && r.revision != 0 {
		return
	}
	began := time.Now()
	for _, x := range ImpactOfCorrections() {
		next, _ := r.get(x)
		changes, err := ImpactOf(ctx, view, x, namedConnections)
		next.possible = IsPossible(view, x)
		next.byRules = finding.Strings(changes...)
		next.err = err
		r.set(x, next)
	}
	r.view = view
	r.revision = view.Revision()
	r.took = time.Since(began)
}

// isHarmless reports whether a correction changes nothing by the last comparison of rules, and no recorded flow either.
func (r *reviews) isHarmless(ctx context.Context, x fsm.Correction, replay func(context.Context, fsm.Correction) ([]string, error)) bool {
	found, ok := r.get(x)
	if !ok || len(found.byRules) > 0 || found.err != nil {
		return false
	}
	if !found.possible || replay == nil {
		return true
	}
	isRecent := len(found.byFlows) > 0 && time.Since(found.replayedAt) < replayEvery
	if isRecent && !r.view.MayDiffer(found.replayed, fsm.ChangePolicy) {
		return false
	}
	found.byFlows, found.err = replay(ctx, x)
	found.replayed, found.replayedAt = r.view, time.Now()
	r.set(x, found)
	if found.err != nil {
		r.revision = 0 // the next round tries again
	}
	return found.err == nil && len(found.byFlows) == 0
}

// describe says what each missing correction waits for, apart from the upgrade.
func (r *reviews) describe(view fsm.View) string {
	var lines []string
	for _, x := range ImpactOfCorrections() {
		found, reviewed := r.get(x)
		waits := func(connections []string) string {
			return socket.Warning + fmt.Sprintf("%s waits for an admin, because %s; "+
				"`varve audit replay --correction %[1]s` lists the recorded flows; "+
				"change the policies, or run `varve cluster corrections enable %[1]s`",
				x, strings.Join(connections[:min(len(connections), namedConnections)], ", and "))
		}
		switch {
		case view.Corrected(x):
		case !reviewed:
			lines = append(lines, fmt.Sprintf("the effect of %s is not known yet", x))
		case len(found.byRules) > 0:
			lines = append(lines, waits(found.byRules))
		case found.err != nil:
			lines = append(lines, fmt.Sprintf("%s waits, because its effect is not known: %v", x, found.err))
		case found.possible && len(found.byFlows) > 0:
			lines = append(lines, waits(found.byFlows))
		case found.possible:
			lines = append(lines, fmt.Sprintf("%s changes no verdict of today's workloads; "+
				"it waits for an admin only if `varve audit replay --correction %[1]s` finds a flow", x))
		}
	}
	return cmp.Or(strings.Join(lines, "; "), "no correction waits for an admin")
}
