package redact

import (
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const denied = "denied"

// bareName returns the "namespace/name" that an end of a question may mean.
func bareName(end string) string {
	for _, prefix := range []string{workload.Prefix, "service:", "service "} {
		end = strings.TrimPrefix(end, prefix)
	}
	if !strings.Contains(end, "/") {
		return "default/" + end
	}
	return end
}

// mayOwn reports whether an end of a question may be the reader's, also as [NAMESPACE/]KIND/NAME.
func (s sight) mayOwn(end string) bool {
	ref := fsm.ParseEndpointRef(bareName(end))
	withoutKind, _ := workload.CutKind(fsm.View{}, ref)
	return s.owns(ref.String()) || s.owns(withoutKind.String())
}

// checkWhy saves the work for two foreign names. What an address or a DNS name means, only the answer shows.
func checkWhy(l *tenant.Limit, req *varvev1.WhyRequest) error {
	foreign := func(end string) bool { return strings.Contains(end, "/") && !present(l).mayOwn(end) }
	if foreign(req.From) && foreign(req.To) {
		return errForeign(l)
	}
	return nil
}

func whyReply(l *tenant.Limit, _ *varvev1.WhyRequest, w *varvev1.WhyResponse) (*varvev1.WhyResponse, error) {
	out := why(l, w)
	if out == nil {
		return nil, errForeign(l)
	}
	return out, nil
}

func sightOf(l *tenant.Limit, w *varvev1.WhyResponse) sight {
	return sight{l, max(w.GetTimeUnixNs(), w.GetAskedUnixNs())}
}

// why returns nil unless one end of the connection is the reader's.
func why(l *tenant.Limit, w *varvev1.WhyResponse) *varvev1.WhyResponse {
	s := sightOf(l, w)
	ownClient := s.owns(w.GetFrom().GetEndpoint())
	if !ownClient && !s.ownsServer(w) {
		return nil
	}
	out := &varvev1.WhyResponse{
		Revision:    w.Revision,
		TimeUnixNs:  w.TimeUnixNs,
		AskedUnixNs: w.AskedUnixNs,
		HeldFrom:    w.HeldFrom,
		Outcome:     w.Outcome,
		Reason:      w.Reason,
		Port:        w.Port,
		From:        s.party(w.From),
		To:          s.party(w.To),
		Sides:       each(w.Sides, func(side *varvev1.AuditSide) *varvev1.AuditSide { return s.side(side, ownClient) }),
		Flip:        s.flip(w.Flip, ownClient),
		Service:     s.service(w.Service),
		Evidence:    s.evidence(w, ownClient),
		Diagnosis:   s.diagnosis(w),
	}
	report := s.report(w)
	if slices.ContainsFunc(w.Diagnosis.GetCauses(), func(e *varvev1.AuditEvent) bool { return !s.ownsEvent(e) }) {
		report.Add(finding.AskOwner)
	}
	out.Events = each(w.Events, func(e *varvev1.AuditEvent) *varvev1.AuditEvent {
		if s.ownsEvent(e) || slices.ContainsFunc(out.Sides, func(side *varvev1.AuditSide) bool { return deniesBy(side, e.Stream) }) {
			return s.event(e, true)
		}
		return nil
	})
	if w.Service != nil && !s.owns(w.Service.Name) {
		out.To.Address = ""
	}
	if w.Name != nil && ownClient {
		out.Name = s.name(w.Name)
	}
	audit.FillAnswer(out, report)
	return out
}

// ownsServer reports whether a connection can end only in the reader's namespaces. The name of a service proves nothing,
// since its owner can give it any backend.
func (s sight) ownsServer(w *varvev1.WhyResponse) bool {
	backends := w.GetService().GetBackends()
	if slices.ContainsFunc(backends, func(b *varvev1.VerdictBackend) bool { return !s.owns(b.Name) }) {
		return false
	}
	evaluated := slices.ContainsFunc(w.GetSides(), func(side *varvev1.AuditSide) bool { return side.Reason != string(verdict.NotEvaluated) })
	return s.owns(w.GetTo().GetEndpoint()) || (!evaluated && s.owns(w.GetService().GetName()))
}

func (s sight) party(p *varvev1.AuditParty) *varvev1.AuditParty {
	switch {
	case s.owns(p.Endpoint):
		return &varvev1.AuditParty{Name: p.Name, Endpoint: p.Endpoint, Address: p.Address, Identity: p.Identity, Labels: p.Labels, Node: p.Node}
	case p.Endpoint == "":
		return &varvev1.AuditParty{Name: p.Name, Address: p.Address, Identity: p.Identity, Node: p.Node}
	}
	out := &varvev1.AuditParty{Name: p.Name, Endpoint: s.workload(p.Endpoint)}
	if p.Name == p.Endpoint {
		out.Name = out.Endpoint
	}
	return out
}

// subject returns the name of a side's party.
func (s sight) subject(name string) string {
	if !s.isForeign(name) || strings.ContainsAny(name, ": ") {
		return name
	}
	return s.workload(name)
}

func (s sight) side(side *varvev1.AuditSide, ownClient bool) *varvev1.AuditSide {
	out := &varvev1.AuditSide{
		Direction:  side.Direction,
		Subject:    s.subject(side.Subject),
		Allowed:    side.Allowed,
		Reason:     side.Reason,
		Rules:      s.rules(side.Rules, !side.Allowed),
		IsolatedBy: s.rules(side.IsolatedBy, !side.Allowed),
	}
	if side.Requests != "" && len(side.Rules) > 0 && !s.hasForeignRule(side.Rules) {
		out.Requests = side.Requests
	} else if side.Requests != "" {
		out.Requests = "some requests"
	}
	if ownClient {
		out.ByName, out.Facts = side.ByName, side.Facts
	}
	return out
}

// deniesBy reports whether a redacted side is denied by the policy of a stream.
func deniesBy(side *varvev1.AuditSide, stream string) bool {
	ref, err := policy.ParseStream(stream)
	return err == nil && !side.Allowed && slices.Contains(slices.Concat(side.Rules, side.IsolatedBy), ref.String())
}

func (s sight) service(x *varvev1.VerdictService) *varvev1.VerdictService {
	if x == nil {
		return nil
	}
	out := &varvev1.VerdictService{Name: x.Name, Port: x.Port}
	for _, b := range x.Backends {
		backend := &varvev1.VerdictBackend{
			Name:        s.workload(b.Name),
			Allowed:     b.Allowed,
			Reason:      b.Reason,
			Explanation: resultText(b.Reason),
		}
		if s.ownsBackend(x, b.Name) {
			backend.Address = b.Address
		}
		if backend.Address == x.Judged {
			out.Judged = x.Judged
		}
		out.Backends = append(out.Backends, backend)
	}
	return out
}

// ownsBackend reports whether the reader may know a backend's address. One that is no pod belongs to its service.
func (s sight) ownsBackend(x *varvev1.VerdictService, pod string) bool {
	ofOwnService := pod == "" && (x == nil || s.owns(x.Name))
	return s.owns(pod) || ofOwnService
}

func (s sight) name(n *varvev1.NameVerdict) *varvev1.NameVerdict {
	out := &varvev1.NameVerdict{Name: n.Name, Addresses: n.Addresses, Judged: n.Judged}
	for _, rule := range n.Rules {
		if ref, err := policy.RefFromPB(rule.Policy); err == nil && s.ownsPolicy(ref) {
			out.Rules = append(out.Rules, rule)
		}
	}
	return out
}
