package audit

import (
	"cmp"
	"maps"
	"slices"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	// A pause of longPause ends a run of failures. One of shortPause does if the log has changed meanwhile.
	shortPause = int64(3 * time.Second)
	longPause  = int64(time.Minute)
	// maxRuns limits the runs of a link. The two that are closest become one.
	maxRuns = 8
)

type linkKey struct {
	from, to, request string
	protocol, port    uint32
}

func outageKeyOf(l *varvev1.LinkHistory) linkKey {
	if isLookup(l) { // a node may not know the port
		return linkKey{from: l.From, to: l.To, request: l.Request}
	}
	return linkKey{l.From, l.To, l.Request, l.Protocol, l.Port}
}

// links are those of all nodes.
type links map[linkKey]*varvev1.LinkHistory

// merge adds the links of a node. A connection that the server's node drops is unanswered at the client's node.
func (all links) merge(more []*varvev1.LinkHistory) {
	for _, l := range more {
		sum := all[outageKeyOf(l)]
		if sum == nil {
			all[outageKeyOf(l)] = l
			continue
		}
		sum.Protocol, sum.Port = cmp.Or(sum.Protocol, l.Protocol), cmp.Or(sum.Port, l.Port)
		sum.AllowedUnixNs = earlier(sum.AllowedUnixNs, l.AllowedUnixNs)
		sum.FirstAnsweredUnixNs = earlier(sum.FirstAnsweredUnixNs, l.FirstAnsweredUnixNs)
		sum.LastAnsweredUnixNs = max(sum.LastAnsweredUnixNs, l.LastAnsweredUnixNs)
		runs := slices.Concat(sum.Runs, l.Runs)
		slices.SortFunc(runs, func(a, b *varvev1.FailureRun) int { return cmp.Compare(a.FromUnixNs, b.FromUnixNs) })
		sum.Runs = nil
		for _, r := range runs {
			addRun(sum, r)
		}
	}
}

// failing returns the wanted links that have failures. Those that have worked come first, and then those that fail most.
func (all links) failing(wanted func(*varvev1.LinkHistory) bool) []*varvev1.LinkHistory {
	found := slices.DeleteFunc(slices.Collect(maps.Values(all)), func(l *varvev1.LinkHistory) bool { return len(l.Runs) == 0 || !wanted(l) })
	slices.SortFunc(found, func(a, b *varvev1.LinkHistory) int {
		return cmp.Or(trueFirst(hasWorked(a), hasWorked(b)), cmp.Compare(attemptsOf(b.Runs), attemptsOf(a.Runs)),
			cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To), cmp.Compare(a.Port, b.Port), cmp.Compare(a.Request, b.Request))
	})
	return found
}

// hasWorked is a guess from the flows alone. A connection that has passed proves something only against a later drop.
func hasWorked(l *varvev1.LinkHistory) bool {
	passedFirst := l.AllowedUnixNs != 0 && l.AllowedUnixNs < l.Runs[0].FromUnixNs-outageClockSlack
	return l.FirstAnsweredUnixNs != 0 || (passedFirst && l.Runs[0].Dropped > 0)
}

func attemptsOf(runs []*varvev1.FailureRun) (sum uint64) {
	for _, r := range runs {
		sum += attemptsIn(r)
	}
	return sum
}

func attemptsIn(r *varvev1.FailureRun) uint64 {
	return max(r.Dropped, r.Failed+max(r.Stalled, r.StalledAtServer))
}

func hasStalls(r *varvev1.FailureRun) bool { return r.Stalled+r.StalledAtServer > 0 }

// addRun adds failures that are not older than the link's last run.
func addRun(l *varvev1.LinkHistory, r *varvev1.FailureRun) {
	if n := len(l.Runs); n > 0 && continues(l.Runs[n-1], r) {
		l.Runs[n-1] = join(l.Runs[n-1], r)
		return
	}
	l.Runs = append(l.Runs, r)
	if len(l.Runs) <= maxRuns {
		return
	}
	pauseAfter := func(i int) int64 { return l.Runs[i+1].FromUnixNs - l.Runs[i].LastUnixNs }
	closest := 0
	for i := range maxRuns {
		if pauseAfter(i) < pauseAfter(closest) {
			closest = i
		}
	}
	l.Runs = slices.Replace(l.Runs, closest, closest+2, join(l.Runs[closest], l.Runs[closest+1]))
}

// continues reports whether some failures belong to the run before them.
func continues(last, next *varvev1.FailureRun) bool {
	pause := next.FromUnixNs - last.LastUnixNs
	isSoon := pause < shortPause || (pause < longPause && next.Revision == last.Revision)
	return isSoon && next.Silent == last.Silent
}

// join adds one run to the other, and returns that. The later one gives the sample, but a drop says more than a lack of replies.
func join(a, b *varvev1.FailureRun) *varvev1.FailureRun {
	rank := func(r *varvev1.FailureRun) int64 {
		if r.ByLog {
			return r.LastUnixNs + shortPause
		}
		return r.LastUnixNs
	}
	if rank(b) >= rank(a) {
		a, b = b, a
	}
	a.FromUnixNs, a.LastUnixNs = min(a.FromUnixNs, b.FromUnixNs), max(a.LastUnixNs, b.LastUnixNs)
	a.Dropped, a.Failed = a.Dropped+b.Dropped, a.Failed+b.Failed
	a.Stalled, a.StalledAtServer = a.Stalled+b.Stalled, a.StalledAtServer+b.StalledAtServer
	a.ByLog, a.Direct, a.Silent = a.ByLog || b.ByLog, a.Direct && b.Direct, a.Silent && b.Silent
	a.SeveralClients = a.SeveralClients || b.SeveralClients || a.Client != b.Client
	a.RecoveredUnixNs = max(a.RecoveredUnixNs, b.RecoveredUnixNs)
	if a.RecoveredUnixNs < a.LastUnixNs {
		a.RecoveredUnixNs = 0
	}
	a.Services = joinServices(a.Services, b.Services)
	return a
}

// joinServices puts the service with the most attempts first.
func joinServices(all, more []*varvev1.DialledService) []*varvev1.DialledService {
	for _, x := range more {
		i := slices.IndexFunc(all, func(other *varvev1.DialledService) bool { return other.Name == x.Name && other.Port == x.Port })
		if i >= 0 {
			all[i].Attempts += x.Attempts
		} else {
			all = append(all, x)
		}
	}
	slices.SortStableFunc(all, func(a, b *varvev1.DialledService) int { return cmp.Compare(b.Attempts, a.Attempts) })
	return all
}

// earlier returns the earlier of two times. 0 is none.
func earlier(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
