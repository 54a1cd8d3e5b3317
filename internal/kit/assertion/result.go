package assertion

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
)

// State says whether an assertion holds. The words are part of the API.
type State string

// The states.
const (
	Kept State = "kept"
	// Undecided says that a verdict has failed, or depends on what the log does not know.
	Undecided State = "undecided"
	// Unmatched says that an end names only what does not exist.
	Unmatched State = "unmatched"
	Violated  State = "violated"
)

// States has all states, the worst one last.
var States = []State{Kept, Undecided, Unmatched, Violated}

// Unchecked is a time in which an assertion was undecided or unmatched.
type Unchecked struct {
	timeline.Period
	State  State
	Reason string
}

// Violation is a row that an assertion forbids.
type Violation struct {
	timeline.Row
	// Query is the index of its query in [Queries].
	Query int
}

// Result is what has happened to one version of an assertion.
type Result struct {
	fsm.Assertion
	// Until is the state that no longer had it; zero if it has lasted.
	Until      timeline.Stamp
	Violations []Violation // sorted as rows are
	Unchecked  []Unchecked // the oldest first
	// Workloads are those that its ends have had, without the clients of "only".
	Workloads []string
}

// Worst returns the worst state of the assertion in its period.
func (r *Result) Worst() State {
	switch {
	case len(r.Violations) > 0:
		return Violated
	case slices.ContainsFunc(r.Unchecked, func(u Unchecked) bool { return u.State == Unmatched }):
		return Unmatched
	case len(r.Unchecked) > 0:
		return Undecided
	}
	return Kept
}

// Status is the present state of an assertion.
type Status struct {
	Ref   fsm.EndpointRef
	State State
	// Reason says why it is undecided or unmatched, or names a link that violates it.
	Reason string
}
