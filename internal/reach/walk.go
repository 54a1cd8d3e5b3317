package reach

import (
	"context"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/reach/timeline"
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

// walk replays a period for some queries. It gives them each state that nodes may have enforced, so none within a [batch].
// gaps may be nil.
func walk(ctx context.Context, records *past.Past, p period, gaps *gapFinder, queries ...timeline.Query) ([]timeline.Result, error) {
	var lines []*timeline.Timeline
	for _, q := range queries {
		lines = append(lines, timeline.New(q))
	}
	var last batch
	err := records.Observe(ctx, p.first, p.last, func(state *fsm.State, next *log.Record, e *eventpb.Event) error {
		view := state.Peek()
		if !last.continues(next, e) {
			timeNS := max(view.TimeNS(), p.sinceNS)
			for _, line := range lines {
				line.Step(state, timeNS)
			}
			gaps.step(ctx, state, timeNS)
		}
		gaps.note(next, e)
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
