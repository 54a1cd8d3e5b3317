package assertion

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// tracker follows one version of an assertion.
type tracker struct {
	Result
	queries []timeline.Query
	lines   []*timeline.Timeline
	invalid error

	// violating and doubtful describe a link that violates it now, and one that may. They are empty if there is none.
	violating, doubtful string
	status              Status
}

func newTracker(a *fsm.Assertion, e *timeline.Evaluator) *tracker {
	t := &tracker{Result: Result{Assertion: *a}}
	t.queries, t.invalid = Queries(a.Set)
	for _, q := range t.queries {
		t.lines = append(t.lines, timeline.New(q, e))
	}
	return t
}

// step takes a state, and reports whether the assertion has begun to be violated.
func (t *tracker) step(state timeline.State, now timeline.Stamp) bool {
	changed := false
	for _, line := range t.lines {
		changed = line.Step(state, now.TimeNS) || changed
	}
	if changed {
		t.findLinks()
	}
	was := t.status.State
	unchecked, reason := t.whyUnchecked(state.Peek())
	t.noteUnchecked(unchecked, reason, now)
	t.status = Status{t.Ref, unchecked, reason}
	if t.violating != "" && !t.doubtsViolations(reason) {
		t.status = Status{t.Ref, Violated, t.violating}
	}
	return t.status.State == Violated && was != Violated
}

// notEnforced is the reason of an assertion that rests on a denial which a recorded CNI may not enforce.
const notEnforced = "the cluster's CNI may not enforce the policies of one of its pods; the check cni of `varve status` says why"

// restsOnUncertainDenial reports whether a denial that may not be enforced keeps the assertion, or violates it.
func (t *tracker) restsOnUncertainDenial(view fsm.View) bool {
	isViolated, wantsOpen := t.violating != "", t.Set.Expect == eventpb.AssertionSet_ALWAYS
	return isViolated == wantsOpen && slices.ContainsFunc(t.lines, func(line *timeline.Timeline) bool { return line.MayBeOpen(view) })
}

// doubtsViolations reports whether the violations of an unchecked time are denials that may not be enforced.
func (t *tracker) doubtsViolations(reason string) bool {
	return reason == notEnforced && t.Set.Expect == eventpb.AssertionSet_ALWAYS
}

// isDoubted reports whether a row lies within one such time.
func (t *tracker) isDoubted(row *timeline.Row) bool {
	return slices.ContainsFunc(t.Unchecked, func(u Unchecked) bool {
		endsWithin := u.Lasts() || (!row.Period().Lasts() && row.Closed.Revision <= u.Until.Revision)
		return t.doubtsViolations(u.Reason) && u.Has(row.Opened.Revision) && endsWithin
	})
}

// findLinks takes the first link by name, so that the words do not depend on the order of events.
func (t *tracker) findLinks() {
	t.violating, t.doubtful = "", ""
	keepFirst := func(have *string, text string) {
		if *have == "" || text < *have {
			*have = text
		}
	}
	for i, line := range t.lines {
		for _, l := range line.Open() {
			if text := condition(t.queries[i], l); text != "" {
				keepFirst(&t.doubtful, text)
			} else {
				keepFirst(&t.violating, l.From.Name+" -> "+l.To.Name)
			}
		}
	}
}

// whyUnchecked returns Kept if the rows tell all.
func (t *tracker) whyUnchecked(view fsm.View) (State, string) {
	if t.invalid != nil {
		return Undecided, t.invalid.Error()
	}
	for _, line := range t.lines {
		if end, found := line.Unmatched(view); found {
			return Unmatched, unmatchedText(end)
		}
		if err := line.Failure(); err != nil {
			return Undecided, err.Error()
		}
	}
	if port, isMissing := t.queries[0].To.MissingPort(view); isMissing {
		return Unmatched, fmt.Sprintf("%s has no port %s", t.Set.To, timeline.PortsText([]verdict.PortRange{port}))
	}
	if ref, exists := t.lines[0].Overlooks(view); exists {
		return Undecided, fmt.Sprintf("%s has an address of a Service; write service:%s", t.Set.To, ref)
	}
	if ref, exists := t.queries[0].To.AlsoService(view); exists {
		return Undecided, fmt.Sprintf("%s is also the name of a Service; write service:%s", t.Set.To, ref)
	}
	if t.doubtful != "" {
		return Undecided, t.doubtful
	}
	if t.restsOnUncertainDenial(view) {
		return Undecided, notEnforced
	}
	return Kept, ""
}

func unmatchedText(end timeline.End) string {
	if end.HasServicePorts() {
		return end.String() + " has no pod behind these ports"
	}
	return end.String() + " matches nothing"
}

func (t *tracker) noteUnchecked(state State, reason string, now timeline.Stamp) {
	if last := len(t.Unchecked) - 1; last >= 0 && t.Unchecked[last].Lasts() {
		if t.Unchecked[last].Reason == reason {
			return
		}
		t.Unchecked[last].Until = now
	}
	if state != Kept {
		t.Unchecked = append(t.Unchecked, Unchecked{timeline.Period{From: now}, state, reason})
	}
}

// finish returns the result. until is the state that no longer has the assertion, or zero.
func (t *tracker) finish(until timeline.Stamp) *Result {
	t.Until = until
	t.noteUnchecked(Kept, "", until)
	for i, line := range t.lines {
		found := line.Finish()
		t.Workloads = append(t.Workloads, found.Servers...)
		if t.Set.Expect != eventpb.AssertionSet_ONLY {
			t.Workloads = append(t.Workloads, found.Clients...)
		}
		for _, row := range found.Rows {
			if row.Period().Lasts() {
				row.Closed = until
			}
			if condition(t.queries[i], row.Link) == "" && !t.isDoubted(&row) {
				t.Violations = append(t.Violations, Violation{row, i})
			}
		}
	}
	slices.SortStableFunc(t.Violations, func(a, b Violation) int { return a.Compare(&b.Row) })
	// Two clients may have the same pods.
	t.Violations = slices.CompactFunc(t.Violations, func(a, b Violation) bool {
		return a.Compare(&b.Row) == 0 && a.Closed == b.Closed && slices.Equal(a.Ports, b.Ports)
	})
	return &t.Result
}
