package redact

import (
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

func checkExplain(l *tenant.Limit, req *varvev1.ExplainTrafficRequest) error {
	if !present(l).ownsLine(req) {
		return errForeign(l)
	}
	return nil
}

// ownsLine reports whether the reader's map can have a line.
func (s sight) ownsLine(req *varvev1.ExplainTrafficRequest) bool {
	if s.owns(req.From) || s.owns(req.To) {
		return true
	}
	return req.From == "world" && s.owns(bareName(req.To))
}

func explainReply(
	l *tenant.Limit, req *varvev1.ExplainTrafficRequest, e *varvev1.ExplainTrafficResponse,
) (*varvev1.ExplainTrafficResponse, error) {
	s := sight{l, e.SeenUnixNs}
	if !s.ownsLine(req) {
		return nil, errForeign(l)
	}
	visible := func(f *varvev1.Flow) *varvev1.Flow { return flow(l, f) }
	out := &varvev1.ExplainTrafficResponse{
		From:       s.end(e.From, req.From),
		To:         s.end(e.To, req.To),
		SeenUnixNs: e.SeenUnixNs,
		Node:       e.Node,
		Failed:     e.Failed,
		Why:        why(l, e.Why),
		Requests:   each(e.Requests, visible),
		Questions:  each(e.Questions, visible),
	}
	passedEgress := slices.ContainsFunc(out.Why.GetSides(), func(side *varvev1.AuditSide) bool {
		return side.Direction == "egress" && side.Allowed
	})
	out.Refusal = s.refusal(e.Refusal, req.From, passedEgress)
	findings := finding.Decode(s.findings(e.Findings, "")...)
	if out.Why == nil && len(finding.In(findings, finding.Failure)) == 0 {
		findings = append(findings, finding.Drop{Kind: finding.NoAnswer})
	}
	audit.ExplainAnswer(out, findings...)
	if out.Why == nil {
		return out, nil
	}
	then, ownClient := sightOf(l, e.Why), s.owns(req.From)
	out.Policies = then.policies(e.Policies, e.Why.Outcome == denied)
	if then.isForeign(e.Why.From.GetEndpoint()) || then.isForeign(e.Why.To.GetEndpoint()) {
		shortenMarks(out.Policies)
	}
	out.Ended = then.flip(e.Ended, ownClient)
	out.Earlier = each(e.Earlier, func(f *varvev1.AuditFlip) *varvev1.AuditFlip { return then.flip(f, ownClient) })
	if e.Before != nil && then.ownsEvent(e.Why.GetFlip().GetEvent()) {
		out.Before = then.policy(e.Before, false)
	}
	return out, nil
}

// end returns one end of an explained flow: a pod or an address. For a foreign workload it returns the name of its box.
func (s sight) end(name, box string) string {
	if !s.isForeign(box) || s.owns(name) {
		return name
	}
	return box
}

func (s sight) policies(all []*varvev1.PolicySource, deny bool) []*varvev1.PolicySource {
	return each(all, func(p *varvev1.PolicySource) *varvev1.PolicySource { return s.policy(p, deny) })
}

// policy returns an own policy whole. Of a foreign one it returns the name if it denies, and else nil.
func (s sight) policy(p *varvev1.PolicySource, denies bool) *varvev1.PolicySource {
	ref, err := policy.RefFromPB(p.Ref)
	own := err == nil && s.ownsPolicy(ref)
	if !own && !denies {
		return nil
	}
	out := &varvev1.PolicySource{Ref: p.Ref, Name: p.Name, Revision: p.Revision}
	if !own {
		return out
	}
	out.Yaml = p.Yaml
	for _, m := range p.Marks {
		out.Marks = append(out.Marks, &varvev1.PolicyMark{First: m.First, Last: m.Last, Allows: m.Allows, Text: m.Text})
	}
	return out
}

// shortenMarks takes the ends of the connection out of the marks, with their labels.
func shortenMarks(policies []*varvev1.PolicySource) {
	for _, p := range policies {
		for _, m := range p.Marks {
			m.Text = finding.Text(finding.Mark{Kind: finding.MarkDenies})
			if m.Allows {
				m.Text = finding.Text(finding.Mark{Kind: finding.MarkAdmits})
			}
		}
	}
}
