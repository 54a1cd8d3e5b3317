package outages

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/server/internal/lookups"
)

const untrackedProblem = "These packets continue a connection that has no conntrack entry, so policy took them for a new one. " +
	"If they are replies, no rule is missing: the entry has expired (--bpf-ct-timeout-regular-tcp) or was evicted (--bpf-ct-max), or the connection is closed. " +
	"If they are the client's, `varve audit why` names the rule."

// logKnows reports whether the reason for a drop follows from the log.
func logKnows(r abi.Reason) bool {
	return r.ByPolicy() || r == abi.NoBackend || r == abi.OutsideRange || r == abi.NoService || r == abi.PortlessNode
}

// Judge returns the log's answer for a flow, at the revision in force at that time. If it has none, problem says why.
func (fi *Finder) Judge(ctx context.Context, f *flows.Flow) (why *audit.Why, problem string) {
	dropped, request := f.Verdict == flows.Dropped, f.Request.Kind() != ""
	if request && dropped && !f.Reason.ByPolicy() {
		return nil, fmt.Sprintf(unreadable+": %s.", cmp.Or(f.Request.Problem, f.Reason.String()))
	}
	if dropped && !logKnows(f.Reason) {
		return nil, fmt.Sprintf(otherReason+": %s.", f.Reason)
	}
	q := QuestionOf(f)
	why, err := fi.why(ctx, f, q)
	// A pod's name stands for its IPv4 address if it has both.
	if err == nil && dropped && why.Outcome == audit.Allowed && f.Dst.Is6() && f.DstName != "" {
		q.To = f.Dst.String()
		why, err = fi.why(ctx, f, q)
	}
	switch {
	case err != nil:
		return nil, err.Error()
	case request && dropped && why.Outcome == audit.Allowed:
		return nil, unrecorded + ": " +
			cmp.Or(f.Request.Problem, "the record lacks queries, headers, and TLS connections without a server name") + "."
	case dropped && why.Outcome == audit.Allowed:
		return nil, fi.droppedAnyway(ctx, f, why)
	case f.Untracked && !fi.Flows.Broken(f): // if connections to this port have worked, the packets are a client's
		return nil, untrackedProblem
	}
	return why, ""
}

// The beginnings of the problems that Judge returns.
const (
	unreadable  = "This is not caused by a policy. The proxy could not read what the client sent"
	otherReason = "This is not caused by a policy. The packets were dropped for this reason"
	unrecorded  = "The rules allow what the record has of this. It was refused for something else"
	lockedDown  = "A lockdown dropped these packets, although the rules allow them"
	unexplained = "The log does not explain this drop"
)

// WithoutDetails returns a problem of [Finder.Judge] without anything about pods, rules or requests; "" if nothing is left.
func WithoutDetails(problem string) string {
	if problem == untrackedProblem || strings.HasPrefix(problem, otherReason) || strings.HasPrefix(problem, unexplained) {
		return problem
	}
	for _, beginning := range []string{unreadable, unrecorded, lockedDown} {
		if strings.HasPrefix(problem, beginning) {
			return beginning + "."
		}
	}
	return ""
}

// droppedAnyway says what this node knows about the drop of a flow that the log allows.
func (fi *Finder) droppedAnyway(ctx context.Context, f *flows.Flow, why *audit.Why) string {
	view, err := fi.Auditor.Past.View(ctx, why.Revision)
	if err != nil {
		return err.Error()
	}
	if text := fi.States.Lockdown(view, why.Answer, f.LastNS); text != "" {
		return lockedDown + ". " + text
	}
	return fmt.Sprintf(unexplained+" (%s): it allows the connection at revision %d.", f.Reason, why.Revision)
}

// QuestionOf returns the question that the log answers about a flow.
func QuestionOf(f *flows.Flow) audit.Question {
	q := audit.Question{
		From:   cmp.Or(f.SrcName, f.Src.String()),
		To:     cmp.Or(f.DstName, f.Dst.String()),
		Port:   audit.Port{Protocol: f.Protocol, Number: f.Port},
		TimeNS: f.LastNS,
	}
	if q.IPVersion = 4; f.Dst.Is6() {
		q.IPVersion = 6
	}
	q.Request, q.ServerName, q.DNSName = audit.Asked(&f.Request)
	return q
}

// why asks the log about a flow, at the revision that decided it.
func (fi *Finder) why(ctx context.Context, f *flows.Flow, q audit.Question) (*audit.Why, error) {
	why, err := fi.Auditor.Why(ctx, q, f.LastRevision)
	if err != nil {
		return nil, err
	}
	// The agent learns of a drop a moment later. Meanwhile a policy may have been corrected.
	if flip := why.Flip; f.Verdict == flows.Dropped && why.Outcome == audit.Allowed && flip != nil && flip.Before == audit.Denied && flip.TimeNS > f.FirstNS {
		return fi.Auditor.Why(ctx, q, flip.Revision-1)
	}
	if f.Verdict != flows.Forwarded || why.Outcome != audit.Denied || f.DstName != "" {
		return why, nil
	}
	// The client connects before the log has the DNS response that opened the address.
	q.TimeNS = 0
	until, err := fi.States.RevisionAt(ctx, f.LastNS+int64(lookups.MaxLag))
	if err != nil || until <= f.LastRevision {
		return why, err
	}
	next, err := fi.Auditor.NextFlip(ctx, q, f.LastRevision, until)
	if err != nil || next == nil || next.After != audit.Allowed {
		return why, err
	}
	return fi.Auditor.Why(ctx, q, next.Revision)
}
