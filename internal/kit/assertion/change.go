package assertion

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/verdict"
)

// Effect is what a proposed change does to an assertion.
type Effect struct {
	// Result is that of the state after the change.
	*Result
	// Added are the violations that the change brings.
	Added []Violation

	wasChecked bool
}

// BecomesUnchecked reports whether the assertion is undecided or unmatched after the change, but was kept or violated before.
func (e Effect) BecomesUnchecked() bool { return len(e.Unchecked) > 0 && e.wasChecked }

// Compare returns the effects of a change on the assertions that are not kept after it.
func Compare(before, after fsm.View, tunnelPort uint16) (all []Effect) {
	results := slices.DeleteFunc(Check(after, tunnelPort, nil), func(r *Result) bool { return r.Worst() == Kept })
	if len(results) == 0 {
		return nil
	}
	earlier := Check(before, tunnelPort, func(a *fsm.Assertion, _ int64) bool { return sameIn(results, a) != nil })
	for _, r := range results {
		e := Effect{Result: r, Added: r.Violations}
		if old := sameIn(earlier, &r.Assertion); old != nil {
			e.wasChecked = len(old.Unchecked) == 0
			e.Added = slices.DeleteFunc(slices.Clone(e.Added), func(v Violation) bool { return old.covers(&v.Row) })
		}
		all = append(all, e)
	}
	return all
}

// sameIn returns the result of the assertion with the same name and statement, or nil.
func sameIn(results []*Result, a *fsm.Assertion) *Result {
	for _, r := range results {
		if r.Ref == a.Ref && proto.Equal(r.Set, a.Set) {
			return r
		}
	}
	return nil
}

// portsOf returns the ports at which the violations have the link of a row.
func (r *Result) portsOf(row *timeline.Row) (all verdict.Openings) {
	for _, v := range r.Violations {
		if sameWay(v.Link, row.Link) {
			all = verdict.Union(all, openingsOf(&v.Row))
		}
	}
	return all
}

// covers reports whether the violations have all ports of a row.
func (r *Result) covers(row *timeline.Row) bool {
	for _, in := range verdict.Overlay(openingsOf(row), r.portsOf(row)) {
		if in[1] < 0 {
			return false
		}
	}
	return true
}

// Overlaps reports whether the violations have some port of a row.
func (r *Result) Overlaps(row *timeline.Row) bool {
	return slices.ContainsFunc(r.Violations, func(v Violation) bool { return Overlap(&v.Row, row) })
}

// Overlap reports whether two rows have the same way, and a port in common.
func Overlap(a, b *timeline.Row) bool {
	return sameWay(a.Link, b.Link) && openingsOf(a).Then(openingsOf(b)) != nil
}

// sameWay ignores the exceptions of CIDRs, an address that a pool gives, and which policies have a DNS name.
func sameWay(a, b timeline.Link) bool {
	a.From.Except, a.To.Except, a.Via.Addr = b.From.Except, b.To.Except, b.Via.Addr
	a.To.ClusterWide = b.To.ClusterWide
	return a == b
}

func openingsOf(row *timeline.Row) (all verdict.Openings) {
	for _, ports := range row.Ports {
		all = append(all, verdict.Opening{PortRange: ports})
	}
	return all
}
