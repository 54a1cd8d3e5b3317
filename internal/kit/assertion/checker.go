package assertion

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
)

// Choice reports whether to check an assertion at a time. A nil Choice takes all.
type Choice func(a *fsm.Assertion, atNS int64) bool

// Checker checks each state of a log against the assertions that it has. It is not safe for concurrent use.
type Checker struct {
	Wanted Choice
	// OnViolation, if set, is called whenever an assertion begins to be violated, also in the first state.
	OnViolation func(Status)

	evaluator *timeline.Evaluator
	trackers  []*tracker // in the order of the state
	spare     []*tracker
	ended     []*Result
}

// NewChecker returns a Checker. Its first step begins its period.
func NewChecker(e *timeline.Evaluator) *Checker { return &Checker{evaluator: e} }

// Step is as [timeline.Timeline.Step].
func (c *Checker) Step(state timeline.State, timeNS int64) {
	view := state.Peek()
	now := timeline.Stamp{Revision: view.Revision(), TimeNS: timeNS}
	c.follow(view, now)
	for _, t := range c.trackers {
		if t.step(state, now) && c.OnViolation != nil {
			c.OnViolation(t.status)
		}
	}
}

// follow begins the trackers of new assertions, and ends those of the others.
func (c *Checker) follow(view fsm.View, now timeline.Stamp) {
	old, next := c.trackers, c.spare[:0]
	for a := range view.Assertions() {
		if c.Wanted != nil && !c.Wanted(a, now.TimeNS) {
			continue
		}
		if len(old) > 0 && old[0].Ref == a.Ref && old[0].Revision == a.Revision {
			old, next = old[1:], append(next, old[0])
			continue
		}
		at := slices.IndexFunc(old, func(t *tracker) bool { return t.Ref == a.Ref && t.Revision == a.Revision })
		if at < 0 {
			next = append(next, newTracker(a, c.evaluator))
			continue
		}
		c.end(old[:at], now)
		old, next = old[at+1:], append(next, old[at])
	}
	c.end(old, now)
	c.trackers, c.spare = next, c.trackers
}

func (c *Checker) end(trackers []*tracker, at timeline.Stamp) {
	at.Cause = at.Revision
	for _, t := range trackers {
		c.ended = append(c.ended, t.finish(at))
	}
}

// Statuses returns the state of each assertion after the last step, sorted by name.
func (c *Checker) Statuses() (all []Status) {
	for _, t := range c.trackers {
		all = append(all, t.status)
	}
	return all
}

// Finish ends the period. The results are sorted by name and time. The Checker is of no use afterwards.
func (c *Checker) Finish() []*Result {
	c.end(c.trackers, timeline.Stamp{})
	slices.SortFunc(c.ended, func(a, b *Result) int {
		return cmp.Or(cmp.Compare(a.Ref.String(), b.Ref.String()), cmp.Compare(a.Revision, b.Revision))
	})
	return c.ended
}

// Check returns the results for one state.
func Check(view fsm.View, tunnelPort uint16, wanted Choice) []*Result {
	c := NewChecker(timeline.NewEvaluator(tunnelPort))
	c.Wanted = wanted
	c.Step(timeline.Fixed(view), view.TimeNS())
	return c.Finish()
}

// CheckOne returns the result of an assertion in a state that need not have it.
func CheckOne(view fsm.View, tunnelPort uint16, a *fsm.Assertion) *Result {
	t := newTracker(a, timeline.NewEvaluator(tunnelPort))
	t.step(timeline.Fixed(view), timeline.Stamp{Revision: view.Revision(), TimeNS: view.TimeNS()})
	return t.finish(timeline.Stamp{})
}
