package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// CoverageLines says, without colours, which nodes and which period an answer covers, and the gaps in their records.
func CoverageLines(out *output.Printer, c *varvev1.Coverage) []string {
	var covered, gaps, gone []string
	for _, n := range c.GetNodes() {
		switch {
		case n.Copied:
			covered = append(covered, n.Node+" (copy)")
		case n.Archived:
			covered = append(covered, n.Node+" (archive)")
		case n.Problem == "" && (n.RecordedFromUnixNs != 0 || !slices.ContainsFunc(n.Gaps, (*varvev1.FlowGap).GetGone)):
			covered = append(covered, n.Node)
		}
		for _, g := range n.Gaps {
			if g.Gone {
				gone = append(gone, gapLine(out, n.Node, g)+"; these flows are gone")
			} else {
				gaps = append(gaps, gapLine(out, n.Node, g))
			}
		}
	}
	lines := []string{fmt.Sprintf("Covers %s (%s), from %s to %s",
		human.Plural(len(covered), "node"), strings.Join(human.FirstOf(covered, "more"),
			", "), out.Time(c.GetFromUnixNs()), out.Time(c.GetToUnixNs()))}
	lines = append(lines, summariesLine(out, c)...)
	return append(lines, human.FirstOf(append(gone, gaps...), "more gaps; -o json lists them")...)
}

func gapLine(out *output.Printer, node string, g *varvev1.FlowGap) string {
	lacks := human.Duration(time.Duration(g.ToUnixNs-g.FromUnixNs)) + " without a record"
	if lost := g.Lost + g.Overflowed; lost > 0 {
		lacks = human.Plural(int(lost), "event") + " missing"
	}
	if g.Stopped && node != recorded.Node {
		lacks += " after the agent stopped"
	}
	return strings.TrimSpace(fmt.Sprintf("Gap on %s, %s to %s: %s %s", node, out.Time(g.FromUnixNs), out.Time(g.ToUnixNs), lacks, g.Damaged))
}

// summariesLine says up to when nodes have only summaries, if any has.
func summariesLine(out *output.Printer, c *varvev1.Coverage) []string {
	var nodes []string
	for _, n := range c.GetNodes() {
		if n.SummariesUntilUnixNs > c.FromUnixNs {
			nodes = append(nodes, n.Node+" until "+out.Time(n.SummariesUntilUnixNs))
		}
	}
	if nodes == nil {
		return nil
	}
	return []string{"Only summaries exist of " + strings.Join(human.FirstOf(nodes, "more"), ", ")}
}
