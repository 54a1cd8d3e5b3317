package server

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// Verdict answers questions about now with the tables in force on this node, which may be behind the log. For
// the past it uses tables computed from the log.
func (s policyService) Verdict(ctx context.Context, req *connect.Request[varvev1.VerdictRequest]) (*connect.Response[varvev1.VerdictResponse], error) {
	c, tables, err := s.viewAndTables(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	q, err := s.verdictQuestion(ctx, c, req.Msg)
	if err != nil {
		return nil, err
	}
	a, err := verdict.Reach(c.view, tables, q)
	if err == nil && c.isCurrent() && a.Service != nil && a.Egress.ByName { // a backend outside the cluster
		q.ExtraLearned = append(q.ExtraLearned, s.askProxy(ctx, q.From.Endpoint, a.To.Addr, "")...)
		a, err = verdict.Reach(c.view, tables, q)
	}
	switch {
	case errors.Is(err, verdict.ErrParty) && q.To.IsService() && q.From.Name == "" && !q.From.IsService():
		return nil, notFound("%v%s", err, suggestParty(c.view, req.Msg.To))
	case errors.Is(err, verdict.ErrFamily), errors.Is(err, verdict.ErrParty):
		return nil, invalid("%v", err)
	case err != nil:
		return nil, pastError(ctx, err)
	}
	to := req.Msg.To
	if a.Service != nil && a.Service.Judged.IsValid() {
		to = a.To.Addr.String()
	}
	return connect.NewResponse(&varvev1.VerdictResponse{
		Allowed:     a.Allowed(),
		Audited:     a.Audited(),
		Revision:    uint64(a.Revision),
		From:        verdictParty(c.view, req.Msg.From, a.From),
		To:          verdictParty(c.view, to, a.To),
		Port:        audit.Port{Protocol: a.Protocol, Number: a.Port}.String(),
		Egress:      directionVerdict(a.Egress),
		Ingress:     directionVerdict(a.Ingress),
		Name:        nameVerdict(a, q.TimeNS),
		At:          c.at,
		Service:     serviceVerdict(a),
		Reason:      string(a.Result),
		Explanation: a.Text,
		Caveat:      a.Caveat,
	}), nil
}

// verdictQuestion converts a request.
func (s policyService) verdictQuestion(ctx context.Context, c *viewAt, req *varvev1.VerdictRequest) (q verdict.Question, err error) {
	for _, side := range []struct {
		field, words string
		party        *verdict.Party
	}{{"from", req.From, &q.From}, {"to", req.To, &q.To}} {
		if side.words == "" {
			return q, invalid("%s: empty; name an endpoint or an address", side.field)
		}
		if *side.party, err = verdict.ParseParty(c.view, side.words); err != nil {
			return q, notFound("%s: %v%s", side.field, err, suggestParty(c.view, side.words))
		}
	}
	if q.Protocol, q.Port, err = verdict.ParsePort(req.Port); err != nil {
		return q, invalid("%v", err)
	}
	if q.Request, q.ServerName, err = requestAsked(req.Request, q.Protocol); err != nil {
		return q, err
	}
	q.TimeNS, q.TunnelPort, q.DNSName = c.askedNS, uint16(s.TunnelPort), req.Request.GetDnsName()
	q.Lookups, q.KubeProxyNode = s.auditor.Lookups(ctx), s.auditor.KubeProxyNode
	q.DNSNameError = s.auditor.DNSNameError
	if c.isCurrent() && q.To.Endpoint == nil && (q.To.Addr.IsValid() || q.To.Name != "") {
		q.ExtraLearned = s.askProxy(ctx, q.From.Endpoint, q.To.Addr, q.To.Name)
	}
	return q, nil
}

// serviceVerdict converts the part of an answer that is about a service; nil if there is none.
func serviceVerdict(a *verdict.Answer) *varvev1.VerdictService {
	if a.Service == nil {
		return nil
	}
	out := &varvev1.VerdictService{Name: a.Service.Ref.String(), Port: audit.Port{Protocol: a.Protocol, Number: a.Service.Port}.String()}
	if a.Service.Judged.IsValid() {
		out.Judged = a.Service.Judged.String()
	}
	for _, b := range a.Service.Backends {
		backend := &varvev1.VerdictBackend{
			Address:     netip.AddrPortFrom(b.To.Addr, b.Port).String(),
			Allowed:     b.Allowed(),
			Reason:      string(b.Result),
			Explanation: b.Text,
		}
		if b.To.Endpoint != nil {
			backend.Name = b.To.Endpoint.Ref.String()
		}
		out.Backends = append(out.Backends, backend)
	}
	return out
}

// viewAndTables returns the state and the tables for the requested moment.
func (s policyService) viewAndTables(ctx context.Context, at string) (*viewAt, verdict.TablesOf, error) {
	if at != "" || s.Archive {
		c, err := s.viewAt(ctx, at)
		if err != nil {
			return nil, nil, err
		}
		return c, verdict.Projected(c.view), nil
	}
	s.awaitInForce(ctx)
	c := &viewAt{s: s.Server, askedNS: time.Now().UnixNano()}
	var here *projections.Tables
	err := s.Projector.Hold(ctx, func(v fsm.View, t *projections.Tables) error {
		c.view, here = v, t // these do not change any more
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	if here == nil {
		return nil, nil, connect.NewError(connect.CodeUnavailable, errors.New("nothing is in force yet"))
	}
	elsewhere := verdict.Projected(c.view)
	return c, func(e *fsm.Endpoint) (*projections.Tables, error) {
		if e.Node == s.Node {
			return here, nil
		}
		return elsewhere(e)
	}, nil
}

func verdictParty(view fsm.View, words string, p verdict.Party) *varvev1.VerdictParty {
	out := &varvev1.VerdictParty{Name: words, Identity: p.Identity}
	if p.Addr.IsValid() {
		out.Address = p.Addr.String()
	}
	if e := p.Endpoint; e != nil {
		out.Endpoint, out.Node, out.Identity = e.Ref.String(), e.Node, e.Identity
		if id, ok := view.Identity(e.Identity); ok {
			out.Labels = id.Labels.Strings()
		}
		for _, a := range []netip.Addr{e.IPv4, e.IPv6} {
			if out.Address == "" && a.IsValid() {
				out.Address = a.String()
			}
		}
		return out
	}
	for n := range view.Nodes() {
		for _, a := range n.Addresses {
			if a == p.Addr && !n.Left {
				out.Node = n.Name
			}
		}
	}
	return out
}

func directionVerdict(s verdict.Side) *varvev1.DirectionVerdict {
	out := &varvev1.DirectionVerdict{
		Allowed: s.Allowed, Audited: s.Audited, Reason: string(s.Reason), Rules: decidingRules(s.Rules), Table: projections.IDText(s.Table), Peer: s.ClassName,
		ByName: s.ByName, Facts: learnedProtos(s.Learned), PassedBy: decidingRules(s.PassedBy),
	}
	for _, i := range s.Isolated {
		out.IsolatedBy = append(out.IsolatedBy, &varvev1.IsolatingSpec{Policy: i.Policy.PB(), Spec: uint32(i.Spec), Revision: uint64(i.Revision)})
	}
	if s.Names != "" {
		out.Requests = s.Names.String()
	}
	if s.Requests != nil {
		out.Requests = s.Requests.String()
	}
	if a := s.RequestAnswer; a != nil {
		out.RequestRule, out.RequestProblem = a.Rule, a.Problem
	}
	if s.Row != nil {
		out.Row = projections.IDText(s.Row.Value.Row)
		_, out.Events = causeStrings(s.Row.Cause)
	}
	return out
}

func decidingRules(rules []verdict.Rule) []*varvev1.DecidingRule {
	var out []*varvev1.DecidingRule
	for _, r := range rules {
		d := &varvev1.DecidingRule{Implicit: r.Implicit, Revision: uint64(r.Revision), Text: r.String()}
		if r.Implicit == "" {
			d.Policy, d.Spec, d.Section, d.Index = r.Policy.PB(), uint32(r.Spec), r.Section.String(), uint32(r.Index)
		}
		if r.Tier != policy.TierNetworkPolicy {
			d.Tier, d.Action, d.Name = r.Tier.String(), r.Section.Action(), r.Name
		}
		out = append(out, d)
	}
	return out
}
