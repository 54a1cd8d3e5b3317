package raftlog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/log"
)

// doubt belongs to a request whose entry was proposed here, before this server lost the leadership. The next leader may
// have committed that entry.
type doubt struct {
	// after is the last revision before the entry was proposed.
	after log.Revision
	err   error
}

// forwardInDoubt passes this node's own requests of a lost entry on to [Log.settle], and answers the others.
func (l *Log) forwardInDoubt(e *entry, err error) {
	handOn := func() {
		d := &doubt{after: e.after, err: err}
		for _, r := range e.batch {
			r.doubt = d
		}
		e.batch = l.forwardOwn(e.batch)
	}
	if l.flight.removeAfter(e, handOn) {
		l.answerEntry(e, nil, err)
	}
}

// settle answers the requests in doubt that were committed, and returns those that must be forwarded. The leader's proof
// of its leadership commits an entry of a later term, so no entry in doubt can be committed after it.
func (l *Log) settle(all context.Context, batch []*request) []*request {
	first := slices.IndexFunc(batch, func(r *request) bool { return r.doubt != nil })
	if first < 0 {
		return batch
	}
	ctx, cancel := context.WithTimeout(all, forwardTimeout)
	defer cancel()
	applied, err := l.findApplied(ctx, batch[first].doubt.after, batch)
	if ctx.Err() != nil && err != nil {
		l.outage = outage{fmt.Errorf("%w: %w", log.ErrUncertain, err), time.Now()}
	}
	return slices.DeleteFunc(batch, func(r *request) bool {
		if r.doubt == nil {
			return false
		}
		results := applied.take(r.events)
		switch {
		case err != nil:
			r.answer <- answer{err: fmt.Errorf("%w: %v", r.doubt.err, err)} //nolint:errorlint // ErrNotLeader would say that nothing was committed
		case len(results) == 0:
			r.doubt = nil
			return false
		case len(results) < len(r.events):
			r.answer <- answer{err: r.doubt.err}
		default:
			r.answer <- answer{results: results}
		}
		return true
	})
}

// appliedEvents has the results of events by their bytes, which contain the time of the append.
type appliedEvents map[string][]log.Result

func (a appliedEvents) take(events [][]byte) (results []log.Result) {
	for _, event := range events {
		if found := a[string(event)]; len(found) > 0 {
			results, a[string(event)] = append(results, found[0]), found[1:]
		}
	}
	return results
}

// findApplied searches the records after a revision for the events of requests, up to the leader's newest one.
func (l *Log) findApplied(ctx context.Context, after log.Revision, batch []*request) (appliedEvents, error) {
	head, err := l.config.Newest(ctx)
	if err != nil || head <= after {
		return nil, err
	}
	if err := l.Wait(ctx, head); err != nil {
		return nil, err
	}
	applied := appliedEvents{}
	for _, r := range batch {
		for _, event := range r.events {
			applied[string(event)] = nil
		}
	}
	return applied, l.Read(ctx, after+1, head, func(r log.Record) error {
		if found, wanted := applied[string(r.Event)]; wanted && r.Outcome == log.OutcomeApplied {
			applied[string(r.Event)] = append(found, log.Result{Outcome: r.Outcome, Revision: r.Revision, Head: head})
		}
		return nil
	})
}
