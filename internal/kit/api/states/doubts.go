package states

import (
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

// Qualified says how far an answer of the log can be trusted.
type Qualified struct {
	// Findings are what this server knows beside the log.
	Findings []*finding.Finding
	// Gaps are those of the findings and of the answer's assumptions that may reverse it.
	Gaps []*finding.Finding
}

// Qualify says what kernels did otherwise than the log at the time of an answer, or what a recorder cannot know. Each question
// about one connection gets its doubts here (ADR 146). isPresent says that it is about now.
func (r *Reader) Qualify(ctx context.Context, view fsm.View, a *verdict.Answer, askedNS int64, isPresent bool) (q Qualified) {
	all := finding.Of(r.notInForce(a, askedNS))
	switch {
	case r.isRecorder() && all[0] == nil:
		all = append(GapsAbout(ctx, r.Past, a, askedNS), &finding.Finding{Kind: finding.Recorder})
	case r.isRecorder():
		all = append(all, &finding.Finding{Kind: finding.Recorder})
	default:
		all = append(all, nodesWords(fallbacknote.Caveat(ctx, r.Past, r.Log.View, a, askedNS)), GapsTouching(ctx, r.Past, view, a))
	}
	if isPresent && !slices.ContainsFunc(all, func(f *finding.Finding) bool { return f != nil }) {
		all = r.nodesBehind(ctx, a)
	}
	q.Findings = slices.DeleteFunc(all, func(f *finding.Finding) bool { return f == nil })
	if r.Lockdown(view, a, askedNS) != nil { // whatever else holds, it is denied
		return q
	}
	q.Gaps = finding.Doubts(slices.Concat(q.Findings, a.Assumptions)...)
	return q
}

// Stale returns a doubt if this node does not get the new events of its cluster; else nil.
func (r *Reader) Stale() *finding.Finding {
	if r.isRecorder() {
		return r.notInForce(new(verdict.Answer), time.Now().UnixNano())
	}
	if r.Current == nil {
		return nil
	}
	if err := r.Current(); err != nil {
		return &finding.Finding{Kind: finding.StaleLog, Nodes: []string{r.Node}, Detail: err.Error()}
	}
	return nil
}

// nodesBehind returns a doubt for each node of a connection that may enforce something else now. The list may have nil.
func (r *Reader) nodesBehind(ctx context.Context, a *verdict.Answer) []*finding.Finding {
	if stale := r.Stale(); stale != nil {
		return finding.Of(stale)
	}
	if r.Reported == nil {
		return nil
	}
	var ends []string
	for _, b := range append([]*verdict.Answer{a}, verdict.Backends(a)...) {
		ends = append(ends, nodeOf(b.From), nodeOf(b.To))
	}
	silent := r.OtherNodes.Unconfirmed(ctx, ends, a.Revision)
	reported := sync.OnceValue(func() map[string]log.Revision { return r.Reported(ctx) })
	var all []*finding.Finding
	for _, node := range silent {
		f := &finding.Finding{Kind: finding.OldTables, Nodes: []string{node.Name}, Revisions: []uint64{uint64(a.Revision)}}
		last := reported()[node.Name]
		failsToEnforce := node.Answers && last >= a.Revision
		if last == 0 || failsToEnforce {
			all = append(all, f)
		} else if last < a.Revision && !r.givesSameResult(ctx, a, last) {
			f.Revisions = append(f.Revisions, uint64(last))
			all = append(all, f)
		}
	}
	return all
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
