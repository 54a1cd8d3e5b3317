package policies

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Verdict answers questions about now with the tables in force on this node, which may be behind the log. For
// the past it uses tables computed from the log.
func (s *PolicyService) Verdict(
	ctx context.Context, req *connect.Request[varvev1.VerdictRequest],
) (*connect.Response[varvev1.VerdictResponse], error) {
	c, tables, err := s.States.WithTables(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	pair, err := parseEnds(req.Msg)
	if err != nil {
		return nil, err
	}
	pair, err = s.States.MarkWorkloads(ctx, c.View, pair)
	if err != nil {
		return nil, err
	}
	choice, err := peerref.Worst(c.View, pair, func(p peerref.Pair) (*verdict.Answer, error) {
		return s.reach(ctx, c, tables, p, req.Msg)
	})
	if errors.Is(err, verdict.ErrParty) {
		return nil, apierr.NotFound("%v", err)
	}
	if err != nil {
		return nil, err
	}
	a := choice.Answer
	to := choice.To.String()
	if (a.Service != nil && a.Service.Judged.IsValid()) || a.HostPort.IsValid() {
		to = a.To.Addr.String()
	}
	qualified := s.States.Qualify(ctx, c.View, a, c.AskedNS, c.IsCurrent() || req.Msg.At == "now")
	return connect.NewResponse(&varvev1.VerdictResponse{
		Allowed:     a.Allowed(),
		Audited:     a.Audited(),
		Revision:    uint64(a.Revision),
		From:        convert.VerdictPeer(c.View, choice.From.String(), a.From),
		To:          convert.VerdictPeer(c.View, to, a.To),
		Port:        audit.Port{Protocol: a.Protocol, Number: a.Port}.String(),
		Egress:      convert.DirectionVerdict(a.Egress),
		Ingress:     convert.DirectionVerdict(a.Ingress),
		Name:        convert.NameVerdict(a, c.AskedNS),
		At:          c.At,
		Service:     convert.ServiceVerdict(a),
		Reason:      string(a.Result),
		Explanation: a.Text,
		Caveat:      finding.Text(slices.Concat(qualified.Findings, choice.Notes, a.Assumptions)...),
		Doubts:      qualified.Gaps,
	}), nil
}

func parseEnds(req *varvev1.VerdictRequest) (ends peerref.Pair, err error) {
	for _, side := range []struct {
		field, words string
		name         *peerref.Name
	}{{"from", req.From, &ends.From}, {"to", req.To, &ends.To}} {
		if side.words == "" {
			return ends, apierr.Invalid("%s: empty; name an endpoint or an address", side.field)
		}
		*side.name, err = peerref.Parse(side.words)
		if err != nil {
			return ends, apierr.NotFound("%s: %v", side.field, err)
		}
	}
	return ends, nil
}

// reach answers a request for two ends that are no workloads.
func (s *PolicyService) reach(
	ctx context.Context, c *states.State, tables verdict.TablesOf, ends peerref.Pair, req *varvev1.VerdictRequest,
) (*verdict.Answer, error) {
	q, err := s.verdictQuestion(ctx, c, ends, req)
	if err != nil {
		return nil, err
	}
	a, err := verdict.Reach(c.View, tables, q)
	toOutsideBackend := err == nil && a.Service != nil && a.Egress.ByName
	if toOutsideBackend && c.IsCurrent() {
		q.ExtraLearned = append(q.ExtraLearned, s.Proxy.Learned(ctx, q.From.Endpoint, a.To.Addr, "")...)
		a, err = verdict.Reach(c.View, tables, q)
	}
	onlyToMayBeUnknown := q.To.IsService() && q.From.Name == "" && !q.From.IsService()
	switch {
	case errors.Is(err, verdict.ErrParty) && onlyToMayBeUnknown:
		return nil, apierr.NotFound("%v%s", err, apierr.PeerHint(c.View, nil, ends.To))
	case errors.Is(err, verdict.ErrFamily), errors.Is(err, verdict.ErrParty):
		return nil, apierr.Invalid("%v", err)
	case err != nil:
		return nil, apierr.FromPast(ctx, err)
	}
	// The present is judged by the tables in force. There, a lockdown looks like a default deny.
	deniedByPolicy := a.Result == verdict.ResultPolicy || a.Result == verdict.ResultSomeBackends
	mayBeLocked := a.Allowed() || (c.IsCurrent() && deniedByPolicy)
	if locked := s.States.Lockdown(c.View, a, c.AskedNS); locked != nil && mayBeLocked {
		a.Result, a.Text = verdict.ResultLockdown, finding.Text(locked)
	}
	return a, nil
}

// verdictQuestion converts a request.
func (s *PolicyService) verdictQuestion(
	ctx context.Context, c *states.State, ends peerref.Pair, req *varvev1.VerdictRequest,
) (q verdict.Question, err error) {
	q.From, err = ends.From.Find(c.View)
	if err != nil {
		return q, apierr.NotFound("from: %v%s", err, apierr.PeerHint(c.View, nil, ends.From))
	}
	q.To, err = ends.To.Find(c.View)
	if err != nil {
		return q, apierr.NotFound("to: %v%s", err, apierr.PeerHint(c.View, nil, ends.To))
	}
	q.Protocol, q.Port, err = verdict.ParsePort(req.Port)
	if err != nil {
		return q, apierr.Invalid("%v", err)
	}
	q.Request, q.ServerName, err = convert.RequestAsked(req.Request, q.Protocol)
	if err != nil {
		return q, err
	}
	q.TimeNS, q.TunnelPort, q.DNSName = c.AskedNS, uint16(s.TunnelPort), req.Request.GetDnsName()
	q.Lookups, q.KubeProxyNode = s.Auditor.Lookups(ctx), s.Auditor.KubeProxyNode
	q.DNSNameError = s.Auditor.DNSNameError
	mayBeLearned := q.To.Endpoint == nil && (q.To.Addr.IsValid() || q.To.Name != "")
	if c.IsCurrent() && mayBeLearned {
		q.ExtraLearned = s.Proxy.Learned(ctx, q.From.Endpoint, q.To.Addr, q.To.Name)
	}
	return q, nil
}
