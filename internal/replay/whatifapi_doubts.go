package replay

import (
	"context"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/unseen"
	"github.com/varve-net/varve/verdict/finding"
)

// addDoubts says what a replay could not see.
func (s *WhatIfService) addDoubts(ctx context.Context, out *varvev1.AuditReplayResponse, c *change, period *varvev1.FlowPeriod) {
	all := slices.Concat(finding.Of(s.States.Stale(), s.Source.CoverageGap(period, out.Coverage)), unseen.OfReplay(out))
	all = append(all, states.GapsNear(ctx, s.Records.Past, s.Log.View(), c.touches)...)
	if out.Events == 0 && s.Node == recorded.Node { // an agent knows that there was no traffic
		all = append(all, s.noFlows())
	}
	out.Doubts = finding.Doubts(all...)
}

// noFlows returns the doubt that a period has no connection.
func (s *WhatIfService) noFlows() *finding.Finding {
	if s.Node == recorded.Node {
		return &finding.Finding{Kind: finding.NothingRecorded, Reason: "a recorder gets its flows with --hubble or --hubble-file"}
	}
	return &finding.Finding{Kind: finding.NothingRecorded, Reason: "choose a time in which the workloads ran"}
}
