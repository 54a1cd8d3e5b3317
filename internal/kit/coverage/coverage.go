// Package coverage says in findings which flow records an answer rests on, and what they lack (ADR 167).
package coverage

import (
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/verdict/finding"
)

// Gaps names the nodes that do not answer, and those whose flows are gone. c may be nil.
func Gaps(c *varvev1.Coverage) (all []finding.Gap) {
	gone := finding.Gap{Kind: finding.FlowsGone}
	var goneUntilNS int64
	for _, n := range c.GetNodes() {
		if n.Problem != "" {
			all = append(all, finding.Gap{Kind: finding.NodeSilent, Nodes: []string{n.Node}, Detail: n.Problem})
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
		return all
	}
	if since := time.Unix(0, goneUntilNS).Add(time.Second).Truncate(time.Second).UnixNano(); since < c.ToUnixNs {
		gone.TimeNS = since
	}
	return append(all, gone)
}

// Findings says which nodes and which period an answer covers, and names each gap in their records.
func Findings(c *varvev1.Coverage) []finding.Finding {
	covers := finding.Covers{TimeNS: c.GetFromUnixNs(), UntilNS: c.GetToUnixNs()}
	var summaries finding.Summaries
	var gone, others []finding.Finding
	for _, n := range c.GetNodes() {
		switch {
		case n.Copied:
			covers.Nodes = append(covers.Nodes, n.Node+" (copy)")
		case n.Archived:
			covers.Nodes = append(covers.Nodes, n.Node+" (archive)")
		case n.Problem == "" && (n.RecordedFromUnixNs != 0 || !slices.ContainsFunc(n.Gaps, (*varvev1.FlowGap).GetGone)):
			covers.Nodes = append(covers.Nodes, n.Node)
		}
		if n.SummariesUntilUnixNs > c.FromUnixNs {
			summaries.Nodes = append(summaries.Nodes, n.Node)
			summaries.UntilNS = max(summaries.UntilNS, n.SummariesUntilUnixNs)
		}
		for _, g := range n.Gaps {
			if g.Gone {
				gone = append(gone, recordGap(n.Node, g))
			} else {
				others = append(others, recordGap(n.Node, g))
			}
		}
	}
	return slices.Concat([]finding.Finding{covers, summaries}, gone, others)
}

func recordGap(node string, g *varvev1.FlowGap) finding.Gap {
	lacks := human.Duration(time.Duration(g.ToUnixNs-g.FromUnixNs)) + " without a record"
	if lost := g.Lost + g.Overflowed; lost > 0 {
		lacks = human.Plural(int(lost), "event") + " missing"
	}
	if g.Stopped && node != recorded.Node {
		lacks += " after the agent stopped"
	}
	lacks = strings.TrimSpace(lacks + " " + g.Damaged)
	if g.Gone {
		lacks += "; these flows are gone"
	}
	return finding.Gap{Kind: finding.RecordGap, Nodes: []string{node}, TimeNS: g.FromUnixNs, UntilNS: g.ToUnixNs, Detail: lacks}
}

// Report returns the report of an answer that only reads flows.
func Report(c *varvev1.Coverage) finding.Report {
	return finding.Report{Findings: Findings(c), Gaps: Gaps(c)}
}

// Behind returns a gap for each node that has not confirmed a change.
func Behind(nodes []*varvev1.NodeBehind) (all []finding.Gap) {
	for _, b := range nodes {
		detail := b.Reason + "; if the node is gone for good, run `varve node remove " + b.Node + "`"
		all = append(all, finding.Gap{Kind: finding.NotEnforced, Nodes: []string{b.Node}, Detail: detail})
	}
	return all
}
