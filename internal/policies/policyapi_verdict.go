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
	q, err := audit.ParseQuery(req.Msg)
	if err != nil {
		return nil, err
	}
	c, tables, err := s.States.WithTables(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	q.Pair, err = s.States.MarkWorkloads(ctx, c.View, q.Pair)
	if err != nil {
		return nil, err
	}
	tables = verdict.Remembered(tables)
	q.TimeNS, q.TunnelPort = c.AskedNS, uint16(s.TunnelPort)
	choice, err := peerref.Worst(c.View, q.Pair, func(p peerref.Pair) (*verdict.Answer, error) {
		return s.reach(ctx, c, tables, q.Between(p))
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
	a.Assumptions = slices.Concat(choice.Notes, a.Assumptions)
	j := s.States.Judge(ctx, c.View, a, c.AskedNS, c.IsCurrent() || req.Msg.At == "now")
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
		Explanation: finding.Text(a.Conclusion...),
		Caveat:      finding.Text(finding.In(j.Report.All(), finding.Caveat, finding.Lookup, finding.Cause)...),
		Doubts:      finding.Encode(j.Report.Gaps...),
		Findings:    finding.Encode(j.Report.All()...),
	}), nil
}

// reach answers a query for two ends that are no workloads.
func (s *PolicyService) reach(ctx context.Context, c *states.State, tables verdict.TablesOf, asked audit.Query) (*verdict.Answer, error) {
	q, err := s.Auditor.Resolve(ctx, c.View, asked)
	if err != nil {
		return nil, apierr.NotFound("%v%s", err, apierr.PeerHint(c.View, nil, asked.From, asked.To))
	}
	mayBeLearned := q.To.Endpoint == nil && (q.To.Addr.IsValid() || q.To.Name != "")
	if c.IsCurrent() && mayBeLearned {
		q.ExtraLearned = s.Proxy.Learned(ctx, q.From.Endpoint, q.To.Addr, q.To.Name)
	}
	reach := func(q verdict.Question) (*verdict.Answer, error) { return verdict.Reach(c.View, tables, q) }
	a, err := verdict.ReachAll(c.View, q, reach)
	toOutsideBackend := err == nil && a.Service != nil && a.Egress.ByName
	if toOutsideBackend && c.IsCurrent() {
		q.ExtraLearned = append(q.ExtraLearned, s.Proxy.Learned(ctx, q.From.Endpoint, a.To.Addr, "")...)
		a, err = verdict.ReachAll(c.View, q, reach)
	}
	switch {
	case errors.Is(err, verdict.ErrParty) && q.To.IsService():
		return nil, apierr.NotFound("%v%s", err, apierr.PeerHint(c.View, nil, asked.To))
	case errors.Is(err, verdict.ErrFamily), errors.Is(err, verdict.ErrParty):
		return nil, apierr.Invalid("%v", err)
	case err != nil:
		return nil, apierr.FromPast(ctx, err)
	}
	// The present is judged by the tables in force. There, a lockdown looks like a default deny.
	deniedByPolicy := a.Result == verdict.ResultPolicy || a.Result == verdict.ResultSomeBackends
	mayBeLocked := a.Allowed() || (c.IsCurrent() && deniedByPolicy)
	if lockdown, ok := s.States.Lockdown(c.View, a, c.AskedNS); ok && mayBeLocked {
		a.Result, a.Conclusion = verdict.ResultLockdown, finding.Of(lockdown)
	}
	return a, nil
}
