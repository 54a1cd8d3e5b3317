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
	isCured := s.Worked().LastNS-lastNS > max(minLength, curedAfter*pause)
	if isCured || lastNS-firstNS < minLength {
		return 0
	}
	return firstNS
}
