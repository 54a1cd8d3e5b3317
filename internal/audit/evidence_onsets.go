package audit

import (
	"cmp"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/flows"
)

// The last connection says nothing about a server that fails now and then. This file finds such intermittent failures.

const (
	// maxResults limits the results that a group remembers. A block of the flow record gives it two or three.
	maxResults = 256
	// minRelapses is how often servers must fail again after they have recovered. A restart is no relapse.
	minRelapses = 2
	// longestRemission is the longest time between two onsets of one intermittent failure.
	longestRemission = int64(2 * time.Minute)
	// curedAfter is how many times its usual pause an intermittent failure must stay away until it is over.
	curedAfter = 4
	// blockTime is the usual period of a block of the flow record.
	blockTime = int64(5 * time.Second)
)

// timedResult is the time of one connection that was answered, or has failed.
type timedResult struct {
	ns     int64
	failed bool
}

// noteResults updates Onsets with the last connections of a row.
func (g *EvidenceGroup) noteResults(answered, failed, stalled flows.Tally) {
	add := func(t flows.Tally, r timedResult) {
		if t.Count > 0 {
			i, _ := slices.BinarySearchFunc(g.results, r, func(a, b timedResult) int { return cmp.Compare(a.ns, b.ns) })
			g.results = slices.Insert(g.results, i, r)
		}
	}
	add(answered, timedResult{answered.LastNS, false})
	add(failed, timedResult{failed.LastNS, true})
	add(stalled, timedResult{stalled.LastNS - 1, false}) // its handshake has passed
	add(stalled, timedResult{stalled.LastNS, true})
	g.results = g.results[max(0, len(g.results)-maxResults):]
	if g.Refused.Count+g.Unanswered.Count+g.Stalled.Count == 0 {
		return
	}
	g.Onsets = nil
	for i := 1; i < len(g.results); i++ {
		if g.results[i].failed && !g.results[i-1].failed {
			g.Onsets = append(g.Onsets, g.results[i].ns)
		}
	}
}

// onset is a failure of a row after an answer.
type onset struct {
	ns int64
	of *EvidenceGroup
}

// intermittentSince returns when the servers began to fail now and then; 0 unless they still do.
func (s *SeenEvidence) intermittentSince() int64 {
	var all []onset
	for _, r := range s.rows {
		isSeenTwice := r.AtServer && r.Stalled.Count == 0
		if r.role != roleCurrent || isSeenTwice || !s.expectsReply(r) {
			continue
		}
		for _, ns := range r.Onsets {
			if ns > s.q.SinceNS+enforceTime {
				all = append(all, onset{ns, r.EvidenceGroup})
			}
		}
	}
	slices.SortFunc(all, func(a, b onset) int { return cmp.Compare(a.ns, b.ns) })
	for i := len(all) - 1; i > 0; i-- {
		if all[i].ns-all[i-1].ns > longestRemission {
			all = all[i:]
			break
		}
	}
	groups := map[*EvidenceGroup]bool{}
	for _, o := range all {
		groups[o.of] = true
	}
	if len(all)-len(groups) < minRelapses {
		return 0
	}
	firstNS, lastNS := all[0].ns, all[len(all)-1].ns
	pause := (lastNS - firstNS) / int64(len(all)-1)
	if pause < 2*blockTime { // a block has one onset at most, so the failures may be much closer
		pause = min(pause, (lastNS-firstNS)/failuresOf(groups))
	}
	isCured := s.Worked().LastNS-lastNS > max(minLength, curedAfter*pause)
	if isCured || lastNS-firstNS < minLength {
		return 0
	}
	return firstNS
}

// failuresOf counts the failed connections of some groups. Each has at least one.
func failuresOf(groups map[*EvidenceGroup]bool) (sum int64) {
	for g := range groups {
		sum += int64(g.Refused.Count + g.Unanswered.Count + g.Stalled.Count)
	}
	return max(sum, 1)
}
