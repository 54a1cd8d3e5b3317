package reach

import (
	"context"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/internal/x/progress"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// progressEvery is the number of records between two reports of progress.
const progressEvery = 4096

// batch is an atomic group, or a recorder's listing of a cluster. The states between its records have never held.
type batch struct {
	group   restore.Group
	listing recorded.Listing
}

// continues takes the next record, and reports whether it belongs to the same batch. nil is the end of the log.
func (b *batch) continues(r *log.Record, e *eventpb.Event) bool {
	if r == nil {
		return false
	}
	previous, inListing := b.group, b.listing != recorded.NotListed && audit.ContinuesListing(r, b.listing)
	b.group = restore.GroupOfEvent(r, e)
	if !inListing {
		b.listing = recorded.ListingOf(r.Event)
	}
	return inListing || previous.Same(b.group)
}

// stepper takes the states of a period, as [timeline.Timeline.Step] does.
type stepper func(state timeline.State, timeNS int64)

// walker replays a period.
type walker struct {
	records   *past.Past
	period    period
	evaluator *timeline.Evaluator
	// gaps and also may be nil.
	gaps *gapFinder
	also stepper
	// viaAnyPod says that later replays follow further hops, which may lead over any pod.
	viaAnyPod bool
}

func (s *Service) walker(ctx context.Context, p period) walker {
	return walker{records: s.States.Past, period: p, evaluator: newEvaluator(ctx, s.States.Past, s.TunnelPort)}
}

// newEvaluator returns an Evaluator that knows where a recorded CNI may not enforce policies.
func newEvaluator(ctx context.Context, records *past.Past, tunnelPort uint16) *timeline.Evaluator {
	e := timeline.NewEvaluator(tunnelPort)
	e.Unenforced = timeline.NewUnenforced(func(view fsm.View) *recorded.CNIProfile { return states.CNIProfileOf(ctx, records, view) })
	return e
}

// walk gives some queries each state that nodes may have enforced, so none within a [batch].
func (w walker) walk(ctx context.Context, queries ...timeline.Query) ([]timeline.Result, error) {
	var lines []*timeline.Timeline
	for _, q := range queries {
		lines = append(lines, timeline.New(q, w.evaluator))
	}
	var last batch
	p := w.period
	err := w.records.Observe(ctx, p.first, p.last, func(state *fsm.State, next *log.Record, e *eventpb.Event) error {
		view := state.Peek()
		if !last.continues(next, e) {
			timeNS := max(view.TimeNS(), p.sinceNS)
			for _, line := range lines {
				line.Step(state, timeNS)
			}
			if w.also != nil {
				w.also(state, timeNS)
			}
			w.gaps.step(ctx, state, timeNS, w.gaps != nil && w.mayBeOpen(view, lines))
		}
		w.evaluator.Unenforced.Note(e)
		w.gaps.note(next, e)
		if done := int(view.Revision() - p.first); done%progressEvery == 0 {
			progress.Report("events replayed", done, int(p.last-p.first))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	results := make([]timeline.Result, len(lines))
	for i, line := range lines {
		results[i] = line.Finish()
	}
	return results, nil
}

// mayBeOpen reports whether the answer may lack connections that the policies of a state deny.
func (w walker) mayBeOpen(view fsm.View, lines []*timeline.Timeline) bool {
	if w.viaAnyPod {
		return w.evaluator.Unenforced.Any(view)
	}
	return slices.ContainsFunc(lines, func(line *timeline.Timeline) bool { return line.MayBeOpen(view) })
}
