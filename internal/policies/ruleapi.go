package policies

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/replay"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// This file implements RuleService, which lists unused rules. unused*.go finds them.

// RuleService has the handlers of varve.v1.RuleService.
type RuleService struct {
	Node     string
	Past     *past.Past
	States   *states.Reader
	Source   *replay.SeenSource
	Flows    *flows.Store     // nil: flows are not recorded
	Members  *membership.Node // nil for an archive
	Records  *flows.ClusterRecords
	AllNodes *flows.GatherNodes
}

// lookBack is how long before the period the last use of a rule is searched. An archive may have years of flows.
const lookBack = 30 * 24 * time.Hour

// Unused implements RuleService.
func (s *RuleService) Unused(
	ctx context.Context, req *connect.Request[varvev1.UnusedRulesRequest],
) (*connect.Response[varvev1.UnusedRulesResponse], error) {
	return s.unused(ctx, req, nil)
}

// UnusedWithProgress implements RuleService.
func (s *RuleService) UnusedWithProgress(
	ctx context.Context, req *connect.Request[varvev1.UnusedRulesRequest], stream *connect.ServerStream[varvev1.UnusedUpdate],
) error {
	result, err := s.unused(ctx, req, func(p *varvev1.FlowProgress) {
		_ = stream.Send(&varvev1.UnusedUpdate{Progress: p}) // if the client is gone, ctx ends
	})
	if err != nil {
		return err
	}
	return stream.Send(&varvev1.UnusedUpdate{Result: result.Msg})
}

func (s *RuleService) unused(
	ctx context.Context, req *connect.Request[varvev1.UnusedRulesRequest], show func(*varvev1.FlowProgress),
) (*connect.Response[varvev1.UnusedRulesResponse], error) {
	namespace := req.Msg.Namespace
	if err := policy.CheckNamespace(namespace); namespace != "" && err != nil {
		return nil, apierr.Invalid("%v", err)
	}
	now := s.Records.Now()
	fromNS, err := flows.ParseTime("since", req.Msg.Since, now, now.Add(-flows.DefaultMaxAge).UnixNano())
	if err != nil {
		return nil, err
	}
	if fromNS <= 0 || fromNS >= now.UnixNano() {
		return nil, apierr.Invalid("since: %q is not between 1970 and now; give how long ago the period begins, such as 7d", req.Msg.Since)
	}
	s.AllNodes.Names(ctx) // it catches up with the leader, so that the policies are the newest
	ask := &varvev1.RuleUsesRequest{FromUnixNs: fromNS, Revision: uint64(s.Past.Newest())}
	history, err := s.ruleHistory(ctx, ask)
	if err != nil {
		return nil, err
	}
	var uses *varvev1.RuleUses // nil while no node has answered
	coverage, err := flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.RuleUses]{
		Period: &varvev1.FlowPeriod{FromUnixNs: fromNS},
		Local: func(ctx context.Context, r *flows.NodeRecord) (*varvev1.RuleUses, error) {
			return s.usesIn(ctx, history, r)
		},
		Remote: func(ctx context.Context, o fanout.Node) (*varvev1.RuleUses, error) {
			resp, err := varvev1connect.NewRuleServiceClient(o.HTTP, o.URL).Uses(ctx, connect.NewRequest(ask))
			if err != nil {
				return nil, err
			}
			return resp.Msg, nil
		},
		Show: show,
		Take: func(_ string, answer *varvev1.RuleUses) {
			uses = cmp.Or(uses, new(varvev1.RuleUses))
			AddUsage(uses, answer)
		},
	})
	if err != nil && (s.Flows != nil || ctx.Err() != nil) {
		return nil, err
	}
	if err != nil { // the log alone still shows the rules that are shadowed or select nobody
		own := &varvev1.NodeCoverage{Node: s.Node, Problem: fanout.Problem(err)}
		coverage = &varvev1.Coverage{FromUnixNs: fromNS, ToUnixNs: now.UnixNano(), Nodes: []*varvev1.NodeCoverage{own}, Incomplete: true}
	}
	rules, err := history.Find(ctx, uses)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	rules = slices.DeleteFunc(rules, func(r *varvev1.UnusedRule) bool { return namespace != "" && r.Policy.GetNamespace() != namespace })
	for _, r := range rules {
		if r.Kind == Idle && coverage.Incomplete {
			r.Cautions = append(r.Cautions, "a node that does not answer may use it")
		}
		if r.Kind == Idle && coverage.FlowsGone {
			r.Cautions = append(r.Cautions, "flows that are gone may have used it")
		}
	}
	out := &varvev1.UnusedRulesResponse{Rules: rules, Coverage: coverage, Revision: ask.Revision}
	out.Warnings, out.Doubts = shortRecords(coverage), finding.Encode(s.gaps(ctx, out, history, uses)...)
	for _, f := range out.Doubts {
		out.Warnings = append(out.Warnings, f.Text)
	}
	return connect.NewResponse(out), nil
}

// Uses implements RuleService.
func (s *RuleService) Uses(ctx context.Context, req *connect.Request[varvev1.RuleUsesRequest]) (*connect.Response[varvev1.RuleUses],
	error) {
	record, err := s.Records.Own(&varvev1.FlowPeriod{FromUnixNs: req.Msg.FromUnixNs})
	if err != nil {
		return nil, err
	}
	revision := log.Revision(req.Msg.Revision)
	if s.Members != nil {
		wait, cancel := context.WithTimeout(ctx, fanout.ForceTimeout)
		defer cancel()
		_ = s.Members.Await(wait, revision) // the check below reports it
	}
	if newest := s.Past.Newest(); revision > newest || revision < s.Past.Oldest() {
		return nil, apierr.FailedPrecondition(
			"revision %d: is not in the log of node %s, which ends at %d; `varve node list` shows how far each node is", revision, s.Node, newest,
		)
	}
	done, err := flows.AwaitTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	history, err := s.ruleHistory(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	uses, err := s.usesIn(ctx, history, record)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(uses), nil
}

// ruleHistory reads the log for the period, and for the time before it in which this node has flows.
func (s *RuleService) ruleHistory(ctx context.Context, req *varvev1.RuleUsesRequest) (*UsageHistory, error) {
	earliestNS := req.FromUnixNs
	if r, err := s.Records.Own(nil); err == nil {
		earliestNS = max(r.FromNS, earliestNS-int64(lookBack))
	}
	history, err := ReadUsage(ctx, s.Past, log.Revision(req.Revision), earliestNS, req.FromUnixNs)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return history, nil
}

// usesIn judges a node's record and, for this node, its open connections.
func (s *RuleService) usesIn(ctx context.Context, history *UsageHistory, r *flows.NodeRecord) (*varvev1.RuleUses, error) {
	judge := history.Evaluator(r.Node)
	// The time before the period says when an idle rule was last used. Its gaps do not count.
	if begins := r.Coverage.RecordedFromUnixNs; begins != 0 && begins < r.FromNS {
		if err := r.Read(ctx, max(begins, r.FromNS-int64(lookBack)), r.FromNS-1, judge.Recorded, nil); err != nil {
			return nil, apierr.FromStream(err)
		}
		judge.Uses.Unjudged = 0
	}
	q, err := s.Source.Flows(ctx, r)
	if err != nil {
		return nil, err
	}
	if err := q.Record.Read(ctx, q.FromNS, q.ToNS, judge.Recorded, nil); err != nil {
		return nil, apierr.FromStream(err)
	}
	for _, open := range q.Open {
		// This node's clock may be behind that of the node that chose the period.
		if err := judge.Open(open, max(q.ToNS, q.FromNS)); err != nil {
			return nil, apierr.FromStream(err)
		}
	}
	judge.Uses.Coverage = r.Coverage
	return judge.Uses, nil
}

// gaps returns what may make a list wrong. uses is nil if no record was read. Scripts rely on the gaps of the coverage,
// also if no rule is idle.
func (s *RuleService) gaps(
	ctx context.Context, out *varvev1.UnusedRulesResponse, history *UsageHistory, uses *varvev1.RuleUses,
) []finding.Gap {
	has := func(kind string) bool {
		return slices.ContainsFunc(out.Rules, func(r *varvev1.UnusedRule) bool { return r.Kind == kind })
	}
	all := append(coverage.Gaps(out.Coverage), s.States.Stale()...)
	if has(Idle) {
		all = append(all, s.Source.CoverageGap(&varvev1.FlowPeriod{FromUnixNs: out.Coverage.FromUnixNs}, out.Coverage)...)
	}
	if uses.GetUnjudged() > 0 && has(Idle) {
		all = append(all, finding.Gap{Kind: finding.FlowsUnjudged, Count: uses.Unjudged})
	}
	if history.ShortLog && len(out.Rules) > 0 {
		all = append(all, finding.Gap{Kind: finding.ShortLog})
	}
	return append(all, states.GapsNear(ctx, s.Past, history.View, func(namespace string) bool {
		return slices.ContainsFunc(out.Rules, func(r *varvev1.UnusedRule) bool {
			return namespace == "" || r.Policy.GetNamespace() == "" || r.Policy.GetNamespace() == namespace
		})
	})...)
}

// shortRecords warns if nodes have recorded only a part of the period. Whether that hides flows is a matter of the gaps.
func shortRecords(c *varvev1.Coverage) []string {
	short := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *varvev1.NodeCoverage) bool {
		return n.Problem != "" || cmp.Or(n.RecordedFromUnixNs, c.ToUnixNs) <= c.FromUnixNs
	})
	if len(short) == 0 {
		return nil
	}
	length := func(n *varvev1.NodeCoverage) time.Duration {
		return time.Duration(max(0, c.ToUnixNs-cmp.Or(n.RecordedFromUnixNs, c.ToUnixNs))).Round(time.Second)
	}
	n := slices.MinFunc(short, func(a, b *varvev1.NodeCoverage) int { return cmp.Compare(length(a), length(b)) })
	return []string{fmt.Sprintf(
		"the flow record is shorter than the period on %d of %d nodes, on %s only %s; a rule that is needed less often may be listed",
		len(short), len(c.Nodes), n.Node, length(n))}
}
