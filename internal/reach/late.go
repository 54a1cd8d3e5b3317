package reach

import (
	"cmp"
	"maps"
	"slices"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/reach/timeline"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// A node that is stopped or cut off enforces an older revision. So a row may stay open there after the log has closed it.

// usualDelay is how much later than the log a node may enforce a change without being late.
const usualDelay = int64(2 * time.Second)

// The special times of NodeReachResponse.enforced_unix_ns.
const (
	notYet   = 0
	notKnown = -1
)

// closings returns the revisions that nodes had to enforce to close some rows, ascending.
func closings(rows []*timeline.Row) (all []uint64) {
	for _, r := range rows {
		if len(r.Nodes) > 0 {
			all = append(all, uint64(r.Closed.Revision))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// enforcedSince returns when a node first enforced each of some ascending revisions, or a later one. inForce is sorted by time.
func enforcedSince(inForce []digestlog.Record, revisions []uint64) []int64 {
	times, next := make([]int64, len(revisions)), 0
	for i, revision := range revisions {
		for next < len(inForce) && inForce[next].Revision < log.Revision(revision) {
			next++
		}
		switch {
		case next == 0: // earlier records may have been overwritten
			times[i] = notKnown
		case next < len(inForce):
			times[i] = inForce[next].TimeNS
		}
	}
	return times
}

// addLate names in each row the nodes that have closed it late. enforced has each node's answer about the revisions.
// It returns a gap for the nodes of which that is not known.
func addLate(
	rows []*timeline.Row, out []*varvev1.ReachRow, revisions []uint64, enforced map[string][]int64, nowNS int64,
) []finding.Finding {
	gap, unknown := finding.Gap{Kind: finding.ClosingUnknown}, map[string]bool{}
	for i, r := range rows {
		at, _ := slices.BinarySearch(revisions, uint64(r.Closed.Revision))
		for _, node := range r.Nodes {
			switch times := enforced[node]; {
			case at >= len(times) || times[at] == notKnown:
				unknown[node] = true
				gap.TimeNS, gap.UntilNS = min(cmp.Or(gap.TimeNS, r.Closed.TimeNS), r.Closed.TimeNS), max(gap.UntilNS, r.Closed.TimeNS)
			case cmp.Or(times[at], nowNS)-r.Closed.TimeNS > usualDelay:
				out[i].Late = append(out[i].Late, &varvev1.LateNode{Node: node, UntilUnixNs: times[at]})
			}
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	gap.Nodes = slices.Sorted(maps.Keys(unknown))
	return finding.Of(gap)
}
