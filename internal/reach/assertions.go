package reach

import (
	"cmp"
	"context"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// CheckAssertions implements ReachService.
func (s *Service) CheckAssertions(
	ctx context.Context, req *connect.Request[varvev1.CheckAssertionsRequest],
) (*connect.Response[varvev1.CheckAssertionsResponse], error) {
	p, err := s.periodOfAssertions(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	w := s.walker(ctx, p)
	checker := newChecker(ctx, w.evaluator, req.Msg.Names)
	w.gaps, w.also = newGapFinder(s.States.Past, p), checker.Step
	if _, err := w.walk(ctx); err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	results := checker.Finish()
	if err := checkAnswer(results, req.Msg.Names); err != nil {
		return nil, err
	}
	out := new(varvev1.CheckAssertionsResponse)
	out.Since, out.Until = p.moments()
	var late []finding.Gap
	out.Assertions, late, err = s.describeAssertions(ctx, p, results, s.newEventReader(ctx))
	if err == nil && p.isPresent && !s.States.Archive {
		err = s.addUndos(ctx, p, results, out.Assertions)
	}
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	report := s.reportOf(p, w.gaps.all(ctx, nil), late, uncheckedGaps(p, results))
	report.Add(s.assumptions(violationsOf(results))...)
	out.Doubts, out.Findings = finding.Encode(report.Gaps...), finding.Encode(report.Findings...)
	return connect.NewResponse(out), nil
}

func (s *Service) periodOfAssertions(ctx context.Context, req *varvev1.CheckAssertionsRequest) (period, error) {
	if req.Since+req.Until+req.At == "" {
		req = &varvev1.CheckAssertionsRequest{At: "now"}
	}
	return s.period(ctx, req)
}

// newChecker returns a Checker for the assertions that the caller may see. names, if there are any, choose among them.
func newChecker(ctx context.Context, e *timeline.Evaluator, names []string) *assertion.Checker {
	c, limit := assertion.NewChecker(e), access.LimitFrom(ctx)
	c.Wanted = func(a *fsm.Assertion, atNS int64) bool {
		isChosen := len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return isNamed(a, name) })
		return isChosen && limit.Sees(a.Ref.Namespace, atNS)
	}
	return c
}

func isNamed(a *fsm.Assertion, name string) bool {
	return name == a.Ref.Name || fsm.ParseEndpointRef(name) == a.Ref
}

// checkAnswer returns an error if a name matches no result, or if the answer is too large.
func checkAnswer(results []*assertion.Result, names []string) error {
	for _, name := range names {
		if !slices.ContainsFunc(results, func(r *assertion.Result) bool { return isNamed(&r.Assertion, name) }) {
			return apierr.NotFound("assertion %.300q: does not exist; `varve assertion check` without a name lists all", name)
		}
	}
	if n := len(violationsOf(results)); n > maxRows {
		return apierr.Invalid("the answer has %d violations, and at most %d are allowed; name an assertion, or give a shorter period", n, maxRows)
	}
	return nil
}

func violationsOf(results []*assertion.Result) (all []*timeline.Row) {
	for _, r := range results {
		for i := range r.Violations {
			all = append(all, &r.Violations[i].Row)
		}
	}
	return all
}

// describeAssertions finds the authors of the violations. The gaps are about nodes that lag.
func (s *Service) describeAssertions(
	ctx context.Context, p period, results []*assertion.Result, events *eventReader,
) (all []*varvev1.AssertionResult, _ []finding.Gap, _ error) {
	if err := s.findCauses(ctx, results); err != nil {
		return nil, nil, err
	}
	var rows []*varvev1.ReachRow
	for _, r := range results {
		out := resultProto(r, events)
		for _, v := range out.Violations {
			rows = append(rows, v.Row)
		}
		all = append(all, out)
	}
	late, err := s.addLate(ctx, p, violationsOf(results), rows)
	return all, late, cmp.Or(err, events.err)
}

func resultProto(r *assertion.Result, events *eventReader) *varvev1.AssertionResult {
	out := &varvev1.AssertionResult{
		Name:        r.Ref.String(),
		Statement:   fsm.AssertionText(r.Set),
		Description: r.Set.Description,
		State:       string(r.Worst()),
		SetBy:       events.event(r.Revision),
		EndedBy:     events.event(r.Until.Cause),
	}
	for i := range r.Violations {
		row := events.row(&r.Violations[i].Row)
		out.Violations = append(out.Violations, &varvev1.AssertionViolation{Row: row, Closed: r.Set.Expect == eventpb.AssertionSet_ALWAYS})
	}
	for _, u := range r.Unchecked {
		period := &varvev1.UncheckedPeriod{State: string(u.State), Reason: u.Reason, Since: momentOf(u.From), Until: momentOf(u.Until)}
		out.Unchecked = append(out.Unchecked, period)
	}
	return out
}

// uncheckedGaps returns a gap for each assertion that was unmatched or undecided, or one if there is no assertion.
func uncheckedGaps(p period, results []*assertion.Result) (all []finding.Gap) {
	if len(results) == 0 {
		return []finding.Gap{{Kind: finding.NoAssertion}}
	}
	for _, r := range results {
		if len(r.Unchecked) == 0 {
			continue
		}
		last := r.Unchecked[len(r.Unchecked)-1]
		g := finding.Gap{Kind: finding.AssertionUnchecked, Subject: r.Ref.String(), Detail: last.Reason, Count: uint64(len(r.Unchecked) - 1)}
		if p.sinceNS != p.untilNS {
			g.TimeNS, g.UntilNS = last.From.TimeNS, cmp.Or(last.Until.TimeNS, p.untilNS)
		}
		all = append(all, g)
	}
	return all
}
