package audit

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	// Pods that come and go make a few connections fail. Such failures are an outage only if they last minLength.
	minLength   = int64(10 * time.Second)
	minAttempts = 2
	monitorLag  = int64(2 * time.Minute)
	// outageClockSlack is how far the time of a flow may be from that of the event behind it.
	outageClockSlack = int64(time.Second)
	// negativeTTL is how long after a repair a DNS server may still give its negative response.
	negativeTTL = int64(40 * time.Second)
	// maxExamined limits the links of one answer, and maxGuessed those of one client that have only failed in the period.
	maxExamined = 1024
	maxGuessed  = 16
	atOnce      = 4
)

// examiner decides which failures are outages.
type examiner struct {
	*OutageService
	all             links
	fromNS, untilNS int64
	present         bool  // untilNS is now
	newSinceNS      int64 // what broke earlier is left out

	mu          sync.Mutex
	found       []*broken
	neverWorked uint64
	unexamined  []finding.Gap // one at most
}

// examineAll takes links in the order of [links.failing]. The error is that of ctx.
func (x *examiner) examineAll(ctx context.Context, failing []*varvev1.LinkHistory) error {
	view, err := x.viewAt(ctx, x.fromNS)
	if err != nil { // the log begins later, so each link is asked about
		view = x.States.Log.View()
	}
	var running errgroup.Group
	running.SetLimit(atOnce)
	guessed, examined := map[string]int{}, 0
	for _, l := range failing {
		if !hasWorked(l) {
			guessed[l.From]++
		}
		tooMany := !hasWorked(l) && guessed[l.From] > maxGuessed
		mayNotLast := tooMany || x.newSinceNS != 0 || hasNoPods(view, l.From)
		switch {
		case x.isEarlier(l) && mayNotLast:
		case tooMany:
			x.note(nil, false, nil)
		case !slices.ContainsFunc(l.Runs, func(r *varvev1.FailureRun) bool { return x.mayBeOutage(l, r) }):
			x.note(nil, hasWorked(l), nil)
		case examined == maxExamined:
			x.note(nil, true, errors.New("there are too many; choose a namespace or a shorter period"))
		default:
			examined++
			running.Go(func() error { x.note(x.examine(ctx, l)); return ctx.Err() })
		}
	}
	return running.Wait()
}

// isEarlier reports whether all failures of a link are from before the period.
func (x *examiner) isEarlier(l *varvev1.LinkHistory) bool {
	return l.Runs[len(l.Runs)-1].LastUnixNs < x.fromNS
}

// hasNoPods reports whether an end of a link is a workload that has ended.
func hasNoPods(view fsm.View, end string) bool {
	return strings.Contains(end, "/") && len(asWorkload(end).Pods(view)) == 0
}

// note takes the result for a link.
func (x *examiner) note(found []*broken, worked bool, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.found = append(x.found, found...)
	switch {
	case err != nil && x.unexamined == nil:
		x.unexamined = []finding.Gap{{Kind: finding.Unexamined, Count: 1, Detail: err.Error()}}
	case err != nil:
		x.unexamined[0].Count++
	case !worked:
		x.neverWorked++
	}
}

// mayBeOutage saves the question about the few failures that a rollout causes.
func (x *examiner) mayBeOutage(l *varvev1.LinkHistory, r *varvev1.FailureRun) bool {
	first := slices.IndexFunc(l.Runs, func(other *varvev1.FailureRun) bool { return other.Server == r.Server || len(r.Services) > 0 })
	isLast := r == l.Runs[len(l.Runs)-1] && l.LastAnsweredUnixNs < r.LastUnixNs
	endNS := max(r.LastUnixNs, min(r.RecoveredUnixNs, r.LastUnixNs+shortPause))
	isLong := isLast || waitsLong(r) || endNS-l.Runs[first].FromUnixNs >= minLength
	return r.ByLog || r.Silent || isLong
}

// waitsLong reports whether a run is more than one lost connection, and the next answer has come only much later.
func waitsLong(r *varvev1.FailureRun) bool {
	isMore := attemptsIn(r) >= minAttempts || hasStalls(r)
	return isMore && r.RecoveredUnixNs-r.LastUnixNs >= shortPause && r.RecoveredUnixNs-r.FromUnixNs >= minLength
}

// examine returns the outages of a link, the newest first. worked says whether it has ever been known to work.
func (x *examiner) examine(ctx context.Context, l *varvev1.LinkHistory) (found []*broken, worked bool, _ error) {
	worked = hasWorked(l) || x.isEarlier(l)
	for runs := l.Runs; len(runs) > 0 && runs[len(runs)-1].LastUnixNs >= x.newSinceNS; {
		last := len(runs) - 1
		b, err := x.explain(ctx, l, runs[last])
		if err != nil {
			return found, worked, err
		}
		if b == nil {
			runs = runs[:last]
			continue
		}
		first := slices.IndexFunc(runs, func(r *varvev1.FailureRun) bool { return r.LastUnixNs >= b.SinceUnixNs-outageClockSlack })
		b.count(l, runs[first:])
		worked = worked || (b.used.GetWorkedUnixNs() != 0 && l.Request == "")
		isWanted := b.SinceUnixNs >= x.newSinceNS && (b.Open || b.UntilUnixNs >= x.fromNS)
		if isWanted && b.workedBefore(l, runs[first]) && b.lasts(l, x.untilNS) {
			found, worked = append(found, b), true
		}
		runs = runs[:first]
	}
	return found, worked, nil
}
