package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/server/internal/unused"
)

// lookBack is how long before the period the last use of a rule is searched. An archive may have years of flows.
const lookBack = 30 * 24 * time.Hour

type ruleService struct{ *Server }

// Unused implements RuleService.
func (s ruleService) Unused(ctx context.Context, req *connect.Request[varvev1.UnusedRulesRequest]) (*connect.Response[varvev1.UnusedRulesResponse], error) {
	namespace := req.Msg.Namespace
	if err := policy.CheckNamespace(namespace); namespace != "" && err != nil {
		return nil, invalid("%v", err)
	}
	now := s.flowNow()
	fromNS, err := flowTime("since", req.Msg.Since, now, now.Add(-flows.DefaultMaxAge).UnixNano())
	if err != nil {
		return nil, err
	}
	if fromNS <= 0 || fromNS >= now.UnixNano() {
		return nil, invalid("since: %q is not between 1970 and now; give how long ago the period begins, such as 7d", req.Msg.Since)
	}
	s.memberNames(ctx) // it catches up with the leader, so that the policies are the newest
	ask := &varvev1.RuleUsesRequest{FromUnixNs: fromNS, Revision: uint64(s.Past.Newest())}
	history, err := s.ruleHistory(ctx, ask)
	if err != nil {
		return nil, err
	}
	var uses *varvev1.RuleUses // nil while no node has answered
	coverage, err := askCluster(ctx, s.Server, clusterQuestion[*varvev1.RuleUses]{
		period: &varvev1.FlowPeriod{FromUnixNs: fromNS},
		local:  func(ctx context.Context, r *nodeRecord) (*varvev1.RuleUses, error) { return s.usesIn(ctx, history, r) },
		remote: func(ctx context.Context, o OtherNode) (*varvev1.RuleUses, error) {
			resp, err := varvev1connect.NewRuleServiceClient(o.HTTP, o.URL).Uses(ctx, connect.NewRequest(ask))
			if err != nil {
				return nil, err
			}
			return resp.Msg, nil
		},
		take: func(_ string, answer *varvev1.RuleUses) {
			uses = cmp.Or(uses, new(varvev1.RuleUses))
			unused.Add(uses, answer)
		},
	})
	if err != nil && (s.Flows != nil || ctx.Err() != nil) {
		return nil, err
	}
	if err != nil { // the log alone still shows the rules that are shadowed or select nobody
		own := &varvev1.NodeCoverage{Node: s.Node, Problem: nodeProblem(err)}
		coverage = &varvev1.Coverage{FromUnixNs: fromNS, ToUnixNs: now.UnixNano(), Nodes: []*varvev1.NodeCoverage{own}, Incomplete: true}
	}
	rules, err := history.Find(ctx, uses)
	if err != nil {
		return nil, streamError(err)
	}
	rules = slices.DeleteFunc(rules, func(r *varvev1.UnusedRule) bool { return namespace != "" && r.Policy.GetNamespace() != namespace })
	for _, r := range rules {
		if r.Kind == unused.Idle && coverage.Incomplete {
			r.Cautions = append(r.Cautions, "a node that does not answer may use it")
		}
	}
	return connect.NewResponse(&varvev1.UnusedRulesResponse{
		Rules: rules, Coverage: coverage, Warnings: s.unusedWarnings(history, uses, coverage), Revision: ask.Revision,
	}), nil
}

// Uses implements RuleService.
func (s ruleService) Uses(ctx context.Context, req *connect.Request[varvev1.RuleUsesRequest]) (*connect.Response[varvev1.RuleUses], error) {
	record, err := s.ownRecord(&varvev1.FlowPeriod{FromUnixNs: req.Msg.FromUnixNs})
	if err != nil {
		return nil, err
	}
	revision := log.Revision(req.Msg.Revision)
	if s.Members != nil {
		wait, cancel := context.WithTimeout(ctx, forceTimeout)
		defer cancel()
		_ = s.Members.Await(wait, revision) // the check below reports it
	}
	if newest := s.Past.Newest(); revision > newest || revision < s.Past.Oldest() {
		return nil, failedPrecondition("revision %d: is not in the log of node %s, which ends at %d; `varve node list` shows how far each node is", revision, s.Node, newest)
	}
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
func (s ruleService) ruleHistory(ctx context.Context, req *varvev1.RuleUsesRequest) (*unused.History, error) {
	earliestNS := req.FromUnixNs
	if r, err := s.ownRecord(nil); err == nil {
		earliestNS = max(r.fromNS, earliestNS-int64(lookBack))
	}
	history, err := unused.Read(ctx, s.Past, log.Revision(req.Revision), earliestNS, req.FromUnixNs)
	if err != nil {
		return nil, pastError(ctx, err)
	}
	return history, nil
}

// usesIn judges a node's record and, for this node, its open connections.
func (s ruleService) usesIn(ctx context.Context, history *unused.History, r *nodeRecord) (*varvev1.RuleUses, error) {
	judge := history.Judge(r.node)
	// The time before the period says when an idle rule was last used. Its gaps do not count.
	if begins := r.coverage.RecordedFromUnixNs; begins != 0 && begins < r.fromNS {
		if err := r.Read(ctx, max(begins, r.fromNS-int64(lookBack)), r.fromNS-1, judge.Recorded, nil); err != nil {
			return nil, streamError(err)
		}
		judge.Uses.Unjudged = 0
	}
	if err := r.Read(ctx, r.fromNS, r.toNS, judge.Recorded, nil); err != nil {
		return nil, streamError(err)
	}
	if r.node == s.Node && !s.Archive {
		// This node's clock may be behind that of the node that chose the period.
		nowNS := max(r.toNS, r.fromNS)
		if err := s.Kernel.Flows(ctx, func(f datapath.Flow) error { return judge.Open(f, nowNS) }); err != nil {
			return nil, streamError(fmt.Errorf("open connections: %w", err))
		}
	}
	judge.Uses.Coverage = r.coverage
	return judge.Uses, nil
}

// unusedWarnings says what the answer could not take into account.
func (s ruleService) unusedWarnings(history *unused.History, uses *varvev1.RuleUses, c *varvev1.Coverage) (warnings []string) {
	var short []*varvev1.NodeCoverage
	gaps := false
	for _, n := range c.Nodes {
		for _, g := range n.Gaps {
			if n.RecordedFromUnixNs != 0 && g.ToUnixNs > n.RecordedFromUnixNs {
				gaps = true
			}
		}
		if n.Problem == "" && cmp.Or(n.RecordedFromUnixNs, c.ToUnixNs) > c.FromUnixNs {
			short = append(short, n)
		}
	}
	length := func(n *varvev1.NodeCoverage) time.Duration {
		return time.Duration(max(0, c.ToUnixNs-cmp.Or(n.RecordedFromUnixNs, c.ToUnixNs))).Round(time.Second)
	}
	if len(short) > 0 {
		n := slices.MinFunc(short, func(a, b *varvev1.NodeCoverage) int { return cmp.Compare(length(a), length(b)) })
		warnings = append(warnings, fmt.Sprintf(
			"the flow record is shorter than the period on %d of %d nodes, on %s only %s; a rule that is needed less often may be listed",
			len(short), len(c.Nodes), n.Node, length(n)))
	}
	if gaps {
		warnings = append(warnings, "the flow records have gaps; a rule that was used only then is listed as idle")
	}
	if history.ShortLog {
		warnings = append(warnings, "the log is shorter than the period; workloads that ended before it begins are unknown")
	}
	if n := uses.GetUnjudged(); n > 0 {
		warnings = append(warnings, fmt.Sprintf("%d events are about endpoints that the log does not have; they count only for the rules that the record names", n))
	}
	switch {
	case uses == nil:
		warnings = append(warnings, "no flow record was read, so no rule is listed as idle")
	case s.Archive:
		warnings = append(warnings, "these files do not show open connections; one that is older than the period may need an idle rule")
	}
	return warnings
}
