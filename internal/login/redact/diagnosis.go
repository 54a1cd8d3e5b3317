package redact

import (
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// diagnosis has no commands, since the reader may run none.
func (s sight) diagnosis(w *varvev1.WhyResponse) *varvev1.AuditDiagnosis {
	d := w.Diagnosis
	if d == nil {
		return nil
	}
	out := &varvev1.AuditDiagnosis{Finding: d.Finding, Causes: s.events(d.Causes, true), Allow: s.allow(w)}
	if s.owns(w.From.Endpoint) {
		out.Names = d.Names
	}
	return out
}

// allow returns the narrowest policy if it can have no foreign label. That for a DNS name may select the DNS server.
func (s sight) allow(w *varvev1.WhyResponse) *varvev1.AuditAllow {
	a := w.Diagnosis.Allow
	outside := func(p *varvev1.AuditParty) bool { return p.Endpoint == "" && p.Node == "" && w.Service == nil }
	ownEnds := (s.owns(w.From.Endpoint) || outside(w.From)) && (s.ownsServer(w) || outside(w.To))
	needsDNS := w.Name != nil || len(finding.In(finding.Decode(w.Findings...), finding.Lookup)) > 0 || w.Evidence.GetFailing()
	if a == nil || !ownEnds || needsDNS {
		return nil
	}
	policies, _, err := policy.Parse("", []byte(a.Manifest), policy.Options{})
	if err != nil || slices.ContainsFunc(policies, func(p *policy.Policy) bool { return !s.ownsPolicy(p.Ref) }) {
		return nil
	}
	out := &varvev1.AuditAllow{Manifest: a.Manifest, Command: a.Command, Kind: a.Kind}
	if e := a.Effect; e != nil {
		out.Effect = &varvev1.AuditEffect{
			Opens:         e.Opens,
			Closes:        e.Closes,
			OtherRequests: e.OtherRequests,
			OtherServers:  e.OtherServers,
			AtLeast:       e.AtLeast,
			Text:          e.Text,
		}
		for _, f := range e.Changes {
			if !s.isForeign(f.Client) && !s.isForeign(f.Server) {
				out.Effect.Changes = append(out.Effect.Changes, f)
				out.Effect.Examples = append(out.Effect.Examples, finding.Text(finding.Decode(f)...))
			}
		}
	}
	return out
}

// evidence leaves out the other servers of a foreign client.
func (s sight) evidence(w *varvev1.WhyResponse, ownClient bool) *varvev1.AuditEvidence {
	e := w.Evidence
	if e == nil {
		return nil
	}
	out := &varvev1.AuditEvidence{
		Finding:            e.Finding,
		Failing:            e.Failing,
		Disagrees:          e.Disagrees,
		FromUnixNs:         e.FromUnixNs,
		ToUnixNs:           e.ToUnixNs,
		WorkedUnixNs:       e.WorkedUnixNs,
		WorkedRevision:     e.WorkedRevision,
		FailingSinceUnixNs: e.FailingSinceUnixNs,
		Changes:            s.events(e.Changes, false),
	}
	for _, b := range e.Backends {
		if ownClient || s.owns(b.Name) {
			out.Backends = append(out.Backends, s.backend(w.Service, b))
		}
	}
	return out
}

func (s sight) backend(x *varvev1.VerdictService, b *varvev1.AuditBackend) *varvev1.AuditBackend {
	out := &varvev1.AuditBackend{
		Name:         s.workload(b.Name),
		Answered:     b.Answered,
		Refused:      b.Refused,
		Unanswered:   b.Unanswered,
		Dropped:      b.Dropped,
		Stalled:      b.Stalled,
		WorkedUnixNs: b.WorkedUnixNs,
		Failing:      b.Failing,
		Former:       b.Former,
	}
	if s.ownsBackend(x, b.Name) {
		out.Address, out.Node = b.Address, b.Node
	}
	return out
}
