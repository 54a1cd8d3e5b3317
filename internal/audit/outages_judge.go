package audit

import (
	"cmp"
	"context"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/verdict/finding"
)

// LogKnows reports whether the reason for a drop follows from the log.
func LogKnows(r abi.Reason) bool {
	switch r {
	case abi.NoBackend, abi.OutsideRange, abi.NoService, abi.PortlessNode:
		return true
	}
	return r.ByPolicy()
}

// Evaluate returns the log's answer for a flow, at the revision in force at that time. If it has none, problem says why.
func (fi *OutageFinder) Evaluate(ctx context.Context, f *flows.Flow) (why *Why, problem finding.Finding) {
	dropped, request := f.Verdict == flows.Dropped, f.Request.Kind() != ""
	if request && dropped && !f.Reason.ByPolicy() {
		return nil, finding.Drop{Kind: finding.Unreadable, Detail: cmp.Or(f.Request.Problem, f.Reason.String())}
	}
	if dropped && !LogKnows(f.Reason) {
		return nil, finding.Drop{Kind: finding.NotPolicy, Reason: f.Reason.String()}
	}
	q := QueryOf(f)
	why, err := fi.why(ctx, f, q)
	disagrees := err == nil && dropped && why.Outcome == Allowed
	// A pod's name stands for its IPv4 address if it has both.
	if disagrees && f.Dst.Is6() && f.DstName != "" {
		q.To = peerref.OfAddress(f.Dst)
		why, err = fi.why(ctx, f, q)
	}
	cut := flows.CutFields(&f.Request)
	switch {
	case err != nil:
		return nil, FailedFlow(err)
	case cut != nil && why.Answer.Egress.Requests != nil, cut != nil && why.Answer.Ingress.Requests != nil:
		return nil, finding.Gap{Kind: finding.CutText, Reason: strings.Join(cut, " and ")}
	case request && dropped && why.Outcome == Allowed:
		const lacks = "the record lacks queries, headers, and TLS connections without a server name"
		return nil, finding.Drop{Kind: finding.Unrecorded, Detail: cmp.Or(f.Request.Problem, lacks)}
	case dropped && why.Outcome == Allowed:
		return nil, fi.droppedAnyway(ctx, f, why)
	case f.Untracked && !fi.Flows.Broken(f): // if connections to this port have worked, the packets are a client's
		return nil, finding.Untracked
	}
	return why, nil
}

// FailedFlow returns the problem that the log could not be asked.
func FailedFlow(err error) finding.Finding {
	return finding.Drop{Kind: finding.NoAnswer, Detail: err.Error()}
}

// droppedAnyway says what this node knows about the drop of a flow that the log allows.
func (fi *OutageFinder) droppedAnyway(ctx context.Context, f *flows.Flow, why *Why) finding.Finding {
	view, err := fi.Auditor.Past.View(ctx, why.Revision)
	if err != nil {
		return FailedFlow(err)
	}
	if locked, ok := fi.States.Lockdown(view, why.Answer, f.LastNS); ok {
		return finding.LockedDown{Because: finding.Of(locked)}
	}
	return finding.Unexplained{Reason: f.Reason.String(), Revision: why.Revision}
}

// QueryOf returns the question that the log answers about a flow.
func QueryOf(f *flows.Flow) Query {
	q := Query{
		From:   peerref.OfFlow(f.SrcName, f.Src),
		To:     peerref.OfFlow(f.DstName, f.Dst),
		Port:   Port{Protocol: f.Protocol, Number: f.Port},
		TimeNS: f.LastNS,
	}
	q.IPVersion = 4
	if f.Dst.Is6() {
		q.IPVersion = 6
	}
	q.Request, q.ServerName, q.DNSName = Asked(&f.Request)
	return q
}

// why asks the log about a flow, at the revision that decided it.
func (fi *OutageFinder) why(ctx context.Context, f *flows.Flow, q Query) (*Why, error) {
	why, err := fi.Auditor.Why(ctx, q, f.LastRevision)
	if err != nil {
		return nil, err
	}
	// The agent learns of a drop a moment later. Meanwhile a policy may have been corrected.
	flip := why.Flip
	correctedSince := flip != nil && flip.Before == Denied && flip.TimeNS > f.FirstNS
	if f.Verdict == flows.Dropped && why.Outcome == Allowed && correctedSince {
		return fi.Auditor.Why(ctx, q, flip.Revision-1)
	}
	if f.Verdict != flows.Forwarded || why.Outcome != Denied || f.DstName != "" {
		return why, nil
	}
	// The client connects before the log has the DNS response that opened the address.
	q.TimeNS = 0
	until, err := fi.States.RevisionAt(ctx, f.LastNS+int64(flows.MaxLag))
	if err != nil || until <= f.LastRevision {
		return why, err
	}
	next, err := fi.Auditor.NextFlip(ctx, q, f.LastRevision, until)
	if err != nil || next == nil || next.After != Allowed {
		return why, err
	}
	return fi.Auditor.Why(ctx, q, next.Revision)
}
