package flows

import (
	"maps"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

const (
	// maxPairs limits the pairs of workloads, and the pairs of zones, that have totals of their own.
	maxPairs = 500
	// forgetAfter is how long a pair without traffic keeps its place.
	forgetAfter = int64(15 * time.Minute)
	// otherEnd is both ends of the pair that has the traffic beyond maxPairs.
	otherEnd = "(other)"
)

// totals sums up the volume and the stalls that count at this node, for its metrics.
type totals struct{ workloads, zones pairTotals }

// endPair names a client and a server.
type endPair struct{ client, server string }

type pairTotal struct {
	volume Volume
	stalls uint64
	lastNS int64
}

// pairTotals has at most maxPairs pairs, and one for all others.
type pairTotals struct {
	byPair  map[endPair]pairTotal
	sweptNS int64
}

func (t *totals) add(f *Flow) {
	volume, stalled := f.Summand()
	if !volume.Known() && stalled.Count == 0 {
		return
	}
	more := pairTotal{volume, stalled.Count, f.LastNS}
	t.workloads.add(endPair{endName(f.SrcName, f.SrcIdentity), endName(f.DstName, f.DstIdentity)}, more)
	if volume.Known() && f.Zones.Src != "" && f.Zones.Dst != "" {
		t.zones.add(endPair{f.Zones.Src, f.Zones.Dst}, more)
	}
}

// endName returns the workload of a pod, or else the name of a reserved identity.
func endName(pod string, identity uint32) string {
	if pod != "" {
		return workload.NameOf(pod)
	}
	labels := policy.ReservedLabels(identity)
	switch {
	case len(labels) == 0:
		return "unknown"
	case strings.HasPrefix(labels[0].Key, "world"):
		return "world"
	}
	return labels[0].Key
}

func (t *pairTotals) add(pair endPair, more pairTotal) {
	if t.byPair == nil {
		t.byPair = map[endPair]pairTotal{}
	}
	t.sweep(more.lastNS)
	total, known := t.byPair[pair]
	if !known && len(t.byPair) >= maxPairs {
		pair = endPair{otherEnd, otherEnd}
		total = t.byPair[pair]
	}
	total.volume.Add(more.volume)
	total.stalls += more.stalls
	total.lastNS = max(total.lastNS, more.lastNS)
	t.byPair[pair] = total
}

// sweep forgets the idle pairs, at most once a minute.
func (t *pairTotals) sweep(nowNS int64) {
	if time.Duration(nowNS-t.sweptNS).Abs() < time.Minute {
		return
	}
	t.sweptNS = nowNS
	maps.DeleteFunc(t.byPair, func(_ endPair, total pairTotal) bool { return total.lastNS < nowNS-forgetAfter })
}

// trafficTotals returns copies of the totals.
func (s *Store) trafficTotals() (workloads, zones map[endPair]pairTotal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.totals.workloads.byPair), maps.Clone(s.totals.zones.byPair)
}
