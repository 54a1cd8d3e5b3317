package states

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The outcomes of a [Judgement].
const (
	Allowed   = "allowed"
	Denied    = "denied"
	Undecided = "undecided" // the log may not show what was enforced
)

// Judgement is the answer of the log about one connection, with what the nodes know beside the log.
type Judgement struct {
	Outcome string
	Result  verdict.Result
	// Report has the conclusion, the assumptions and the gaps.
	Report finding.Report
}

// Judge completes an answer with what kernels did otherwise than the log at that time, and with what a recorder cannot know.
// Each query about one connection ends here, so the commands cannot disagree. isPresent says that it is about now.
func (r *Reader) Judge(ctx context.Context, view fsm.View, a *verdict.Answer, askedNS int64, isPresent bool) Judgement {
	beside := slices.Concat(r.besideLog(ctx, view, a, askedNS, isPresent), a.Assumptions)
	j := Judgement{Outcome: Denied, Result: a.Result, Report: finding.NewReport(slices.Concat(a.Conclusion, beside)...)}
	lockdown, isLocked := r.Lockdown(view, a, askedNS)
	switch {
	case isLocked && a.Allowed():
		j.Result, j.Report = verdict.ResultLockdown, finding.Report{Findings: append(finding.Of(lockdown), beside...)}
	case isLocked: // no gap can reverse that
		j.Report = finding.Report{Findings: j.Report.All()}
	case len(j.Report.Gaps) > 0:
		j.Outcome = Undecided
	case a.Allowed():
		j.Outcome = Allowed
	}
	j.Report.Broken = j.Outcome == Denied
	return j
}

func (r *Reader) besideLog(ctx context.Context, view fsm.View, a *verdict.Answer, askedNS int64, isPresent bool) []finding.Finding {
	gaps := r.notInForce(a, askedNS)
	switch {
	case r.isRecorder() && gaps == nil:
		return append(GapsAbout(ctx, r.Past, a, askedNS), finding.Recorder)
	case r.isRecorder():
		return append(finding.Of(gaps...), finding.Recorder)
	}
	gaps = slices.Concat(gaps, nodesWords(fallbacknote.Caveat(ctx, r.Past, r.Log.View, a, askedNS)), GapsTouching(ctx, r.Past, view, a))
	if isPresent && len(gaps) == 0 {
		gaps = r.nodesBehind(ctx, view, a)
	}
	return append(finding.Of(gaps...), neverEnforced(a)...)
}

// neverEnforced names the ends of an allowed connection whose node ignores all policies.
func neverEnforced(a *verdict.Answer) (all []finding.Finding) {
	add := func(subject verdict.Party) {
		f := finding.Enforcement{Kind: finding.NeverEnforced, Subject: subject.String(), Setting: fsm.EnforceNever.Setting()}
		all = append(all, f)
	}
	if a.Allowed() && a.Egress.Reason == verdict.NeverEnforced {
		add(a.From)
	}
	if a.Allowed() && a.Ingress.Reason == verdict.NeverEnforced {
		add(a.To)
	}
	return all
}

// Stale returns a gap if this node does not get the new events of its cluster.
func (r *Reader) Stale() []finding.Gap {
	if r.isRecorder() {
		return r.notInForce(new(verdict.Answer), time.Now().UnixNano())
	}
	if r.Current == nil {
		return nil
	}
	if err := r.Current(); err != nil {
		return []finding.Gap{{Kind: finding.StaleLog, Nodes: []string{r.Node}, Detail: err.Error()}}
	}
	return nil
}

// nodesBehind returns a gap for each node of a connection that may enforce something else now.
func (r *Reader) nodesBehind(ctx context.Context, view fsm.View, a *verdict.Answer) (all []finding.Gap) {
	if stale := r.Stale(); stale != nil || r.Reported == nil {
		return stale
	}
	silent := r.OtherNodes.Unconfirmed(ctx, nodesOf(view, a), a.Revision)
	reported := sync.OnceValue(func() map[string]log.Revision { return r.Reported(ctx) })
	for _, node := range silent {
		g := finding.Gap{Kind: finding.OldTables, Nodes: []string{node.Name}, Revisions: []log.Revision{a.Revision}}
		last := reported()[node.Name]
		failsToEnforce := node.Answers && last >= a.Revision
		if last == 0 || failsToEnforce {
			all = append(all, g)
		} else if last < a.Revision && !r.staysTheSame(ctx, a, last) {
			g.Revisions = append(g.Revisions, last)
			all = append(all, g)
		}
	}
	return all
}

// nodesOf returns the nodes whose tables may decide a connection. A client outside may reach a service through each one.
func nodesOf(view fsm.View, a *verdict.Answer) (all []string) {
	for _, b := range append([]*verdict.Answer{a}, verdict.Backends(a)...) {
		all = append(all, nodeOf(b.From), nodeOf(b.To))
	}
	if a.Service == nil || nodeOf(a.From) != "" {
		return all
	}
	for n := range view.Nodes() {
		if !n.Left && !view.Condition(n.Name).Dead {
			all = append(all, n.Name)
		}
	}
	return all
}

const (
	// reportLag is how long a node may have had a revision without telling the leader.
	reportLag = int64(6 * time.Second)
	// maxUnreported limits the revisions that are tried for one node.
	maxUnreported = 200
)

// staysTheSame reports whether an answer has the same result at the last revision that a node has reported, and at each later
// one that it may have got before it fell silent.
func (r *Reader) staysTheSame(ctx context.Context, a *verdict.Answer, last log.Revision) bool {
	var untilNS int64
	for at := last; at < a.Revision; at++ {
		if at-last == maxUnreported || !r.givesSameResult(ctx, a, at) {
			return false
		}
		next, err := r.Past.Record(ctx, at+1)
		untilNS = cmp.Or(untilNS, next.TimeNS+reportLag)
		if err != nil || next.TimeNS > untilNS {
			return err == nil
		}
	}
	return true
}

func nodeOf(p verdict.Party) string {
	switch {
	case p.Endpoint != nil:
		return p.Endpoint.Node
	case p.Node != nil:
		return p.Node.Name
	}
	return ""
}

// givesSameResult reports whether the question of an answer is known to have the same result at an earlier revision.
func (r *Reader) givesSameResult(ctx context.Context, a *verdict.Answer, at log.Revision) bool {
	view, err := r.Past.View(ctx, at)
	if err != nil {
		return false
	}
	q := a.Question
	if a.Service != nil {
		q.To, q.Port = verdict.Party{Service: a.Service.Ref}, a.Service.Port
	}
	for _, p := range []*verdict.Party{&q.From, &q.To} {
		if p.Endpoint == nil {
			continue
		}
		then, existed := view.Endpoint(p.Endpoint.Ref)
		if !existed {
			return false
		}
		p.Endpoint = then
	}
	then, err := verdict.Reach(view, verdict.Projected(view), q)
	return err == nil && then.Allowed() == a.Allowed()
}
