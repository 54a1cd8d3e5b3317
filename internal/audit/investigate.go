package audit

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Sources has what [Auditor.Investigate] needs beside the log.
type Sources struct {
	Flows EvidenceSource
	// UntilNS is the end of the flows that count. Present says that it is now, and that the revision is the newest.
	UntilNS int64
	Present bool
	// Whole has all namespaces, if the Past of the asked Auditor lacks some.
	Whole *Auditor
}

// Investigation is a [Why] with the evidence of the flow records (ADR 136).
type Investigation struct {
	*Why
	Evidence *EvidenceReport
	// Changes may be behind a failure, but could not be tried.
	Changes []Event
	// Behind is set if no rule denies the connection, and a change makes it fail.
	Behind *Diagnosis
}

// explanation returns what was found beside the verdict.
func (i *Investigation) explanation() []finding.Finding {
	all := slices.Concat(i.Why.explanation(), i.Evidence.Findings)
	if i.Behind != nil {
		all = append(finding.Without(all, finding.Trial), i.Behind.Findings...)
	}
	return all
}

// inquiry is the state of one investigation.
type inquiry struct {
	Sources
	question EvidenceRequest
	seen     *SeenEvidence
	report   *EvidenceReport
	// For a service that is given by its name: the log denies the look-up that its client needs, and the client's queries fail.
	lookupDenied, queriesFail bool
	aboutOneRequest           bool
}

// Investigate is [Auditor.Why] with evidence. For the present, its diagnosis also says what else a remedy does.
func (a *Auditor) Investigate(ctx context.Context, q Query, at log.Revision, from Sources) (*Investigation, error) {
	out, in, err := a.investigate(ctx, q, at, from)
	if err != nil {
		return nil, err
	}
	needsDNS := out.Answer.Name != nil && out.Answer.From.Endpoint != nil
	if out.Answer.Refused() && needsDNS && out.Diagnosis != nil {
		return out, in.blameDNS(ctx, out)
	}
	if out.Answer.Refused() {
		return out, nil
	}
	if out.Behind == nil && out.Evidence.HasWrongServer() && out.Answer.Service == nil {
		return out, in.blameService(ctx, out)
	}
	if !out.Evidence.Failing {
		err = in.blameOldAddress(ctx, out)
	}
	dnsMatters := needsDNS || in.queriesFail
	if !out.Evidence.Failing && dnsMatters && err == nil {
		err = in.blameDNS(ctx, out)
	}
	return out, err
}

// investigate is Investigate without questions about other connections.
func (a *Auditor) investigate(ctx context.Context, q Query, at log.Revision, from Sources) (*Investigation, *inquiry, error) {
	in := &inquiry{Sources: from, aboutOneRequest: q.Request != nil || q.ServerName != "" || q.DNSName != ""}
	why, err := a.why(ctx, q, at, in)
	if err != nil {
		return nil, nil, err
	}
	out := &Investigation{Why: why, Evidence: in.report}
	if !in.report.Failing {
		return out, in, nil
	}
	if in.report.HasWrongServer() {
		out.Behind, err = a.diagnoseServer(ctx, why.Query, in)
	}
	if out.Behind == nil && err == nil {
		out.Changes, err = a.changesSinceWorked(ctx, in)
	}
	return out, in, err
}

// client returns the source of the question, as it was given.
func (i *Investigation) client() peerref.Name { return cmp.Or(i.workloads.From, i.From) }

// fault returns a finding about the connection to a DNS server, with what stops it.
func (i *Investigation) fault(kind finding.Kind[finding.DNSFault]) finding.DNSFault {
	brief := finding.Brief(slices.Concat(i.Answer.Conclusion, i.explanation()))
	return finding.DNSFault{Kind: kind, Link: i.headline().Link, Because: finding.In(brief, finding.Verdict, finding.Rule, finding.Failure)}
}

// adopt makes the failure of another connection the problem of this one.
func (i *Investigation) adopt(other *Investigation, what EvidenceFinding, why ...finding.Finding) {
	sinceNS := other.Evidence.FailingSinceNS
	if other.Answer.Refused() && other.Flip != nil {
		sinceNS = other.Flip.TimeNS
	}
	i.Evidence.Fail(what, sinceNS, why...)
	i.Behind, i.Changes = cmp.Or(other.Diagnosis, other.Behind), other.Changes
	if other.FlipEvent != nil && other.Answer.Refused() && len(i.Behind.Causes) == 0 {
		i.Changes = []Event{*other.FlipEvent}
	}
	i.Diagnosis = nil // it may say that the next DNS query opens the address
}

// gather reads the evidence for an answer that has its verdict and its flip.
func (in *inquiry) gather(ctx context.Context, a *Auditor, w *Why, view fsm.View) (err error) {
	in.question = EvidenceRequest{
		View:       view,
		Answer:     w.Answer,
		ClientPods: w.workloads.From.Pods(view),
		ServerPods: w.workloads.To.Pods(view),
		UntilNS:    in.UntilNS,
		Present:    in.Present,
		WereBackends: func(groups []*EvidenceGroup) (map[*EvidenceGroup]log.Revision, error) {
			return a.wereBackends(ctx, w.Answer, groups)
		},
		FrontendSince: func(frontend netip.AddrPort) log.Revision {
			since, _ := in.Whole.frontendSince(ctx, frontend, view.Revision()) // without the index, each failure counts
			return since
		},
	}
	in.question.Dialled = w.To.Addr
	if name := w.Answer.Name; name != nil && w.Answer.Service == nil && name.Query == verdict.QueryAllowed {
		after := max(a.Past.Oldest(), view.Revision()-min(view.Revision(), a.firstSpan()))
		_, err := a.findNames(ctx, w.Query, after, view, func(_ log.Revision, got lookedUp) {
			in.question.Resolved = append(in.question.Resolved, got[name.Asked]...)
		})
		if err := ignoreDamage(ctx, err); err != nil {
			return err
		}
	}
	if w.Flip != nil {
		in.question.Since, in.question.SinceNS = w.Flip.Revision, w.Flip.TimeNS
		in.question.Reversed = w.Flip.Before != Absent
	}
	in.seen, err = GatherEvidence(ctx, in.Flows, in.question)
	if err != nil {
		return fmt.Errorf("evidence: %w", err)
	}
	in.report = in.seen.Report()
	in.checkNamesake(w)
	return in.checkLookup(ctx, w)
}

// workedAt returns the last revision at which such a connection was answered; 0 if none is known. in may be nil.
func (in *inquiry) workedAt() log.Revision {
	if in == nil || in.aboutOneRequest { // evidence is about all requests
		return 0
	}
	return in.report.Worked.Revision
}

// maxChanges limits [Investigation.Changes].
const maxChanges = 5

// changesSinceWorked returns what has happened to the failing server and to the nodes since the last answer.
func (a *Auditor) changesSinceWorked(ctx context.Context, in *inquiry) (all []Event, err error) {
	worked, view := in.report.Worked.Revision, in.question.View
	if worked < a.Past.Oldest() || worked == 0 {
		return nil, nil
	}
	if in.report.Finding != Refused && in.report.Finding != Stranger {
		all, err = a.nodeEvents(ctx, in.seen.Nodes(), max(worked-1, a.Past.Oldest()), view.Revision()) // the log has a setting before the kernel
	}
	added := newBackends(view, in.question.Answer, worked, in.report)
	notTheServer := finding.Has(in.report.Findings, finding.Lost) ||
		slices.Contains([]EvidenceFinding{Unreachable, MTU, Dropped}, in.report.Finding)
	if notTheServer || len(added) == 0 || err != nil {
		return all[max(0, len(all)-maxChanges):], err
	}
	e, err := a.event(ctx, slices.Min(added), "brings the server that has never answered")
	return append(all[max(0, len(all)-maxChanges+1):], e), err
}

// nodeEvents returns the changes of the settings and keys of some nodes.
func (a *Auditor) nodeEvents(ctx context.Context, nodes []string, after, until log.Revision) (all []Event, err error) {
	if after >= until {
		return nil, nil
	}
	view, err := a.Past.View(ctx, after)
	if err != nil {
		return nil, err
	}
	settings := newNodeSettings(view)
	err = a.readConcerning(ctx, after+1, until, func(r log.Record) error {
		kind := log.PeekKind(r.Event)
		if r.Outcome != log.OutcomeApplied || (!changesNode(kind) && kind != log.KindNodeEncrypted) {
			return nil
		}
		e, payload, err := eventOf(&r)
		if err != nil {
			return err
		}
		text := settings.follow(payload)
		if text != "" {
			e.Text = text
		}
		if slices.Contains(nodes, subjectOf(e.Stream)) && (text != "" || kind == log.KindNodeEncrypted) {
			all = append(all, e)
		}
		return nil
	})
	return all, err
}
