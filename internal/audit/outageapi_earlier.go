package audit

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
)

// An outage goes on when its client has given up, and a name may have last resolved before the period. So a node reads the day
// before the period too. This file keeps what is left of that day, so that the next question reads only what is new.

const (
	lookBack = int64(24 * time.Hour)
	// A checkpoint is at a multiple of checkpointEvery, and at least settleTime old: a result may come late.
	checkpointEvery = int64(time.Minute)
	settleTime      = int64(15 * time.Second)
	// maxCheckpoints has room for the periods that the metric, the web UI and a pipeline ask for again and again.
	maxCheckpoints = 6
	// maxEarlierLinks limits the links of a checkpoint.
	maxEarlierLinks = 50_000
)

// checkpoint has what is left of the day before a time.
type checkpoint struct {
	ns    int64
	links readLinks
}

// checkpoints are those of this node's flow record. The zero value has none.
type checkpoints struct {
	mu  sync.Mutex
	all []checkpoint // the one that was used last comes last
}

// until returns what is left of the day before the period of a reader.
func (c *checkpoints) until(ctx context.Context, r reader, record flows.Recording, records *flows.ClusterRecords) (readLinks, error) {
	beginsNS, _ := records.Begins()
	ns := min(r.fromNS, records.Now().UnixNano()-settleTime) / checkpointEvery * checkpointEvery
	c.mu.Lock()
	defer c.mu.Unlock()
	at := checkpoint{ns: max(ns-lookBack, beginsNS) - 1}
	for _, other := range c.all {
		if other.ns > at.ns && other.ns <= ns {
			at = other
		}
	}
	at, err := at.advance(ctx, r, record, ns)
	if err != nil {
		return nil, err
	}
	c.all = slices.DeleteFunc(c.all, func(other checkpoint) bool { return other.ns == at.ns })
	c.all = append(c.all[max(0, len(c.all)-maxCheckpoints+1):], at)
	at, err = at.advance(ctx, r, record, r.fromNS)
	return at.links, err
}

// advance returns a later checkpoint. r has the state that reading needs.
func (c checkpoint) advance(ctx context.Context, r reader, record flows.Recording, ns int64) (checkpoint, error) {
	if ns <= c.ns {
		return c, nil
	}
	r.fromNS, r.toNS, r.before = c.ns, ns-1, c.links
	if err := r.read(ctx, record); err != nil {
		return c, err
	}
	next := checkpoint{ns, readLinks{}}
	maps.Copy(next.links, c.links)
	for key, l := range c.links {
		if l.unmended != nil {
			r.find(key) // it may have become too old
		}
	}
	for key, l := range r.links {
		l.carryOver()
		l.unmended, l.Runs = l.lastRun(), nil
		if l.unmended != nil && !mayLast(l.LinkHistory, l.unmended, ns) {
			l.unmended = nil
		}
		next.links[key] = l
	}
	next.expire()
	return next, nil
}

// mayLast reports whether a run is no scanner's, and may go on at a time. Answers end it, unless it may be a partial failure.
func mayLast(l *varvev1.LinkHistory, run *varvev1.FailureRun, ns int64) bool {
	withRun := &varvev1.LinkHistory{AllowedUnixNs: l.AllowedUnixNs, FirstAnsweredUnixNs: l.FirstAnsweredUnixNs}
	withRun.Runs = append(withRun.Runs, run)
	wasInUse := hasWorked(withRun) || len(run.Services) > 0 || hasStalls(run)
	mayBePartial := !run.Silent && run.LastUnixNs > ns-longestRemission
	return wasInUse && (l.LastAnsweredUnixNs < run.LastUnixNs || mayBePartial)
}

// expire removes the links that have never passed, those without flows for a day, and then the oldest if there are too many.
func (c checkpoint) expire() {
	maps.DeleteFunc(c.links, func(_ readKey, l *readLink) bool {
		return l.lastNS < c.ns-lookBack || (l.AllowedUnixNs == 0 && l.unmended == nil)
	})
	if len(c.links) <= maxEarlierLinks {
		return
	}
	var times []int64
	for _, l := range c.links {
		times = append(times, l.lastNS)
	}
	slices.Sort(times)
	oldestNS := times[len(times)-maxEarlierLinks]
	maps.DeleteFunc(c.links, func(_ readKey, l *readLink) bool { return l.lastNS < oldestNS && l.unmended == nil })
}
