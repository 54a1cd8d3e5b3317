package replay

import (
	"context"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/verdict/finding"
)

// gapsOf says what a replay could not see.
func (s *WhatIfService) gapsOf(ctx context.Context, out *varvev1.AuditReplayResponse, c *change, period *varvev1.FlowPeriod) []finding.Gap {
	all := slices.Concat(
		s.States.Stale(),
		s.Source.CoverageGap(period, out.Coverage),
		coverage.Gaps(out.Coverage),
		undecidedGaps(out),
		states.GapsNear(ctx, s.Records.Past, s.Log.View(), c.touches),
	)
	if out.Events == 0 && s.Node == recorded.Node { // an agent knows that there was no traffic
		all = append(all, s.noFlows())
	}
	return all
}

// lostEvents is what an undecided group lacks if it only repeats the coverage.
const lostEvents = "events that were lost"

// undecidedGaps counts the undecided flows, and names the groups that stand for unknown ones.
func undecidedGaps(r *varvev1.AuditReplayResponse) (all []finding.Gap) {
	for _, g := range r.UndecidedGroups {
		missing := strings.Join(g.Missing, ", ")
		if g.Flows > 0 || (r.Coverage.GetFlowsGone() && missing == lostEvents) {
			continue
		}
		gap := finding.Gap{Kind: finding.NotRecorded, Reason: missing, Detail: g.Because}
		if strings.HasPrefix(g.To, "node ") {
			gap.Subject = g.To
		}
		all = append(all, gap)
	}
	if r.UndecidedFlows > 0 {
		all = append(all, finding.Gap{Kind: finding.FlowsUndecided, Count: r.UndecidedFlows})
	}
	return all
}

// noFlows returns the gap that a period has no connection.
func (s *WhatIfService) noFlows() finding.Gap {
	if s.Node == recorded.Node {
		return finding.Gap{Kind: finding.NothingRecorded, Reason: "a recorder gets its flows with --hubble or --hubble-file"}
	}
	return finding.Gap{Kind: finding.NothingRecorded, Reason: "choose a time in which the workloads ran"}
}
