package reach

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
)

// searchSpans are the numbers of events that the search for a cause goes back, one after the other.
var searchSpans = []log.Revision{1 << 10, 1 << 14, 1 << 17}

// maxUndoTrials is how many revisions one answer tries to undo.
const maxUndoTrials = 20

// causeless are violations of one query that were there when their assertion was first checked.
type causeless struct {
	query timeline.Query
	rows  []*timeline.Row
}

// findCauses lets such violations begin at the change that has brought them, if it finds that.
func (s *Service) findCauses(ctx context.Context, results []*assertion.Result) error {
	all := causelessOf(results)
	for _, at := range slices.Sorted(maps.Keys(all)) {
		if err := s.searchBefore(ctx, at, all[at]); err != nil {
			return err
		}
	}
	return nil
}

// causelessOf groups the violations without a cause by the revision of their first state.
func causelessOf(results []*assertion.Result) map[log.Revision][]*causeless {
	all := map[log.Revision][]*causeless{}
	for _, r := range results {
		queries, _ := assertion.Queries(r.Set) // an invalid assertion has no violation
		groups := make([]*causeless, len(queries))
		for i := range r.Violations {
			v := &r.Violations[i]
			if v.Opened.Cause != 0 {
				continue
			}
			if groups[v.Query] == nil {
				groups[v.Query] = &causeless{query: queries[v.Query]}
				all[v.Opened.Revision] = append(all[v.Opened.Revision], groups[v.Query])
			}
			groups[v.Query].rows = append(groups[v.Query].rows, &v.Row)
		}
	}
	return all
}

func (s *Service) searchBefore(ctx context.Context, last log.Revision, groups []*causeless) error {
	oldest := min(s.States.Past.Oldest(), last)
	for _, span := range searchSpans {
		var queries []timeline.Query
		for _, g := range groups {
			queries = append(queries, g.query)
		}
		first := max(oldest, last-min(last, span))
		found, err := s.walker(ctx, period{first: first, last: last}).walk(ctx, queries...)
		if err != nil {
			return err
		}
		for i, g := range groups {
			g.takeCauses(found[i].Rows)
		}
		groups = slices.DeleteFunc(groups, func(g *causeless) bool { return len(g.rows) == 0 })
		if len(groups) == 0 || first == oldest {
			break
		}
	}
	return nil
}

// takeCauses gives each row the beginning of its oldest port, and removes the rows that have got a cause. earlier is sorted.
func (g *causeless) takeCauses(earlier []timeline.Row) {
	lasting := map[[2]string][]*timeline.Row{}
	for i := range earlier {
		if r := &earlier[i]; r.Period().Lasts() {
			key := [2]string{r.From.Name, r.To.Name}
			lasting[key] = append(lasting[key], r)
		}
	}
	g.rows = slices.DeleteFunc(g.rows, func(row *timeline.Row) bool {
		same := lasting[[2]string{row.From.Name, row.To.Name}]
		i := slices.IndexFunc(same, func(r *timeline.Row) bool { return assertion.Overlap(r, row) })
		if i >= 0 && same[i].Opened.Cause != 0 {
			row.Opened = same[i].Opened
		}
		return row.Opened.Cause != 0
	})
}

// addUndos gives a violation that lasts the command that ends it, if undoing its cause does that.
func (s *Service) addUndos(ctx context.Context, p period, results []*assertion.Result, out []*varvev1.AssertionResult) error {
	now, err := s.States.Past.View(ctx, p.last)
	if err != nil {
		return err
	}
	trials := map[log.Revision]*fsm.View{}
	for i, r := range results {
		left := map[log.Revision]*assertion.Result{}
		for j := range r.Violations {
			row := &r.Violations[j].Row
			cause := row.Opened.Cause
			_, isTried := trials[cause]
			isCandidate := cause != 0 && row.Period().Lasts()
			if isCandidate && !isTried && len(trials) < maxUndoTrials {
				trials[cause], err = s.tryUndo(ctx, now, cause)
			}
			if err != nil {
				return err
			}
			if !isCandidate || trials[cause] == nil {
				continue
			}
			if left[cause] == nil {
				left[cause] = assertion.CheckOne(*trials[cause], s.TunnelPort, &r.Assertion)
			}
			if len(left[cause].Unchecked) <= len(r.Unchecked) && !left[cause].Overlaps(row) {
				out[i].Violations[j].Undo = fmt.Sprint("varve undo ", cause)
			}
		}
	}
	return nil
}

// tryUndo returns the state after `varve undo`; nil if that would refuse, or would bring another violation.
func (s *Service) tryUndo(ctx context.Context, now fsm.View, revision log.Revision) (*fsm.View, error) {
	after, err := s.Undo.StateAfter(ctx, now, revision)
	if errors.Is(err, restore.ErrRefused) || errors.Is(err, log.ErrCompacted) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(assertion.Compare(now, after, s.TunnelPort), func(e assertion.Effect) bool { return len(e.Added) > 0 }) {
		return nil, nil
	}
	return &after, nil
}
