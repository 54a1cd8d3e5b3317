// Package unseen says what the nodes and flow records behind an answer lack, as doubts (ADR 146). Servers put them into their responses.
// Commands use OfCoverage for streams, whose coverage changes.
package unseen

import (
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict/finding"
)

// OfCoverage names the nodes that do not answer, and those whose flows are gone. c may be nil.
func OfCoverage(c *varvev1.Coverage) []*finding.Finding {
	var all []*finding.Finding
	gone := &finding.Finding{Kind: finding.FlowsGone}
	var goneUntilNS int64
	for _, n := range c.GetNodes() {
		if n.Problem != "" {
			all = append(all, &finding.Finding{Kind: finding.NodeSilent, Nodes: []string{n.Node}, Detail: n.Problem})
		}
		if slices.ContainsFunc(n.Gaps, (*varvev1.FlowGap).GetGone) {
			gone.Nodes = append(gone.Nodes, n.Node)
		}
		for _, g := range n.Gaps {
			if g.Gone {
				goneUntilNS = max(goneUntilNS, g.ToUnixNs)
			}
		}
	}
	if !c.GetFlowsGone() {
		return finding.Doubts(all...)
	}
	if since := time.Unix(0, goneUntilNS).Add(time.Second).Truncate(time.Second).UnixNano(); since < c.ToUnixNs {
		gone.TimeUnixNs = since
	}
	return finding.Doubts(append(all, gone)...)
}

// lostEvents is what an undecided group lacks if it only repeats the coverage.
const lostEvents = "events that were lost"

// OfReplay adds the undecided groups of a replay to [OfCoverage].
func OfReplay(r *varvev1.AuditReplayResponse) []*finding.Finding {
	all := OfCoverage(r.GetCoverage())
	for _, g := range r.GetUndecidedGroups() {
		missing := strings.Join(g.Missing, ", ")
		if g.Flows > 0 || (r.Coverage.GetFlowsGone() && missing == lostEvents) {
			continue
		}
		f := &finding.Finding{Kind: finding.NotRecorded, Reason: missing, Detail: g.Because}
		if strings.HasPrefix(g.To, "node ") {
			f.Subject = g.To
		}
		all = append(all, f)
	}
	if r.GetUndecidedFlows() > 0 {
		all = append(all, &finding.Finding{Kind: finding.FlowsUndecided, Count: r.UndecidedFlows})
	}
	return finding.Doubts(all...)
}

// OfApply names the nodes that have not confirmed an apply.
func OfApply(r *varvev1.ApplyObjectsResponse) []*finding.Finding {
	var all []*finding.Finding
	for _, b := range r.Behind {
		all = append(all, &finding.Finding{Kind: finding.NotEnforced, Nodes: []string{b.Node}, Detail: b.Reason})
	}
	return finding.Doubts(all...)
}
