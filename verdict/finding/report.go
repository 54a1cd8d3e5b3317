package finding

import (
	"cmp"
	"slices"
)

// Report is an answer: what varve has found, and what it could not see.
type Report struct {
	// Broken says that something is known to be broken or to differ, whatever the gaps hide.
	Broken   bool
	Findings []Finding
	// Gaps may change the answer. Gaps that only limit its explanation are among the findings.
	Gaps []Gap
}

// The exit codes of a report.
const (
	ExitWell      = 0
	ExitBroken    = 1
	ExitUndecided = 4
)

// ExitCode is the exit code of each command that checks, compares or changes something.
func (r Report) ExitCode() int {
	switch {
	case r.Broken:
		return ExitBroken
	case len(r.Gaps) > 0:
		return ExitUndecided
	}
	return ExitWell
}

// NewReport returns the report of some findings and gaps.
func NewReport(all ...Finding) (r Report) {
	r.Add(all...)
	return r
}

// Add adds findings, and those of them that may change the answer as gaps.
func (r *Report) Add(all ...Finding) {
	for _, f := range all {
		if g, ok := f.(Gap); ok && PartOf(g) == Caveat {
			r.Gaps = append(slices.Clip(r.Gaps), g)
		} else {
			r.Findings = append(slices.Clip(r.Findings), f)
		}
	}
}

// All returns the findings, and then the gaps.
func (r Report) All() []Finding { return slices.Concat(r.Findings, Of(r.Gaps...)) }

// Brief returns the findings of the short answer, in its order.
func Brief(all []Finding) (brief []Finding) {
	for _, r := range rank(all, UTC) {
		if r.brief {
			brief = append(brief, r.Finding)
		}
	}
	return brief
}

// ranked is a finding with its place in an answer.
type ranked struct {
	Finding
	statement
	brief bool // the short answer has it
}

// rank orders findings, and chooses those of the short answer. It leaves out those that have no sentence.
func rank(all []Finding, clock Clock) (out []ranked) {
	var visible []Finding
	for _, f := range all {
		if s := f.say(clock); s.text != "" {
			out = append(out, ranked{Finding: f, statement: s})
			visible = append(visible, f)
		}
	}
	slices.SortStableFunc(out, func(a, b ranked) int { return cmp.Compare(slices.Index(order, a.part), slices.Index(order, b.part)) })
	allows := prefersAllow(visible)
	for i, r := range out {
		_, isAllow := r.Finding.(Allow)
		switch {
		case r.weight == wide, isSaidBetter(r.Finding, visible):
		case r.weight == withUndo:
			out[i].brief = !allows
		default:
			out[i].brief = !isAllow || allows
		}
	}
	return out
}

// prefersAllow chooses the one remedy. It is the undo, unless that is a guess, is not enough, or takes back more.
func prefersAllow(all []Finding) bool {
	if !Contains[Allow](all) {
		return false
	}
	undo, ok := First[Undo](all)
	isPoor := func(r Remark) bool { return r.In(all) }
	isGuess := Contains[OnlyAudited](all) || slices.ContainsFunc([]Remark{NeverWorked, LookupStays, OthersStay}, isPoor)
	return !ok || isGuess || Contains[AlsoUndoes](undo.Because)
}

// isSaidBetter reports whether another finding makes one needless.
func isSaidBetter(f Finding, all []Finding) bool {
	fails := func() bool { return len(In(all, Failure)) > 0 }
	switch f := f.(type) {
	case AllowedBy:
		return fails()
	case Denial:
		return f.Kind != Audited && slices.ContainsFunc(all, func(other Finding) bool {
			miss, ok := other.(Wants)
			return ok && miss.Direction == f.Direction
		})
	case Undeclared:
		return Has(all, NoListener) || Contains[LastWorked](all)
	}
	switch KindOf(f) {
	case Allowed.kind:
		byRules := Contains[AllowedBy](all) || Contains[OwnPolicies](all)
		return byRules || Has(all, EnforcesNothing) || len(In(all, Lookup, Failure)) > 0
	case string(FlowsMissing):
		return Has(all, NoRecord)
	case NoFlows.kind:
		return Has(all, NoHubble)
	case string(NoFlowsForName):
		return fails() || Has(all, NoHubble)
	case string(OnlyInside), KindOf(NotAnnounced{}):
		return Has(all, UnseenRoutes)
	case string(LookupNeeded):
		return Has(all, LookupFails)
	}
	return false
}
