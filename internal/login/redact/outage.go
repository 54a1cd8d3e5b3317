package redact

import (
	"cmp"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/verdict/finding"
)

// outagesReply filters the answers. The service has examined only the links that the reader sees, and these name no pods.
func outagesReply(l *tenant.Limit, _ *varvev1.ListOutagesRequest, r *varvev1.ListOutagesResponse) (*varvev1.ListOutagesResponse, error) {
	return &varvev1.ListOutagesResponse{
		Outages:     each(r.Outages, func(o *varvev1.Outage) *varvev1.Outage { return outage(l, o) }),
		NeverWorked: r.NeverWorked,
		Findings:    r.Findings,
		Coverage:    visibleCoverage(r.Coverage),
		Doubts:      finding.Encode(present(l).gaps(r.Doubts, "")...),
	}, nil
}

func outage(l *tenant.Limit, o *varvev1.Outage) *varvev1.Outage {
	out := &varvev1.Outage{
		Kind:          o.Kind,
		Open:          o.Open,
		SinceUnixNs:   o.SinceUnixNs,
		LastUnixNs:    o.LastUnixNs,
		UntilUnixNs:   o.UntilUnixNs,
		Attempts:      o.Attempts,
		Links:         each(o.Links, func(link *varvev1.BrokenLink) *varvev1.BrokenLink { return brokenLink(l, link) }),
		FailingUnixNs: o.FailingUnixNs,
		Command:       o.Command,
		Why:           why(l, o.Why),
	}
	for _, e := range slices.Concat(out.Why.GetDiagnosis().GetCauses(), []*varvev1.AuditEvent{out.Why.GetFlip().GetEvent()}) {
		if o.Cause != nil && e.GetRevision() == o.Cause.Revision {
			out.Cause = cmp.Or(out.Cause, e)
		}
	}
	audit.OutageAnswer(out)
	return out
}

func brokenLink(l *tenant.Limit, link *varvev1.BrokenLink) *varvev1.BrokenLink {
	out := &varvev1.BrokenLink{
		From:        link.From,
		To:          link.To,
		Port:        link.Port,
		Open:        link.Open,
		SinceUnixNs: link.SinceUnixNs,
		LastUnixNs:  link.LastUnixNs,
		UntilUnixNs: link.UntilUnixNs,
		Attempts:    link.Attempts,
		Server:      link.Server,
		Denied:      link.Denied,
		DeniedBy:    link.DeniedBy,
	}
	if l.Owns(link.From, link.LastUnixNs) {
		out.Refusal, out.Stalled = link.Refusal, link.Stalled
	}
	if link.Partial == nil {
		return out
	}
	if f, ok := present(l).visible(link.Partial, ""); ok {
		out.Partial = finding.Encode(f)[0]
	}
	return out
}
