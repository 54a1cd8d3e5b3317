package render

import (
	"fmt"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cmd/varve/internal/human"
	"github.com/varve-net/varve/cmd/varve/internal/output"
)

// CoverageLines says, without colours, which nodes and which period an answer covers, and what it lacks.
func CoverageLines(out *output.Printer, c *varvev1.Coverage) []string {
	var covered, silent, gaps []string
	for _, n := range c.GetNodes() {
		if n.Problem != "" {
			silent = append(silent, fmt.Sprintf("INCOMPLETE: node %s does not answer: %s", n.Node, n.Problem))
		}
		switch {
		case n.Archived:
			covered = append(covered, n.Node+" (archive)")
		case n.Problem == "":
			covered = append(covered, n.Node)
		}
		for _, g := range n.Gaps {
			lacks := human.Duration(time.Duration(g.ToUnixNs-g.FromUnixNs)) + " without a record"
			if lost := g.Lost + g.Overflowed; lost > 0 {
				lacks = human.Plural(int(lost), "event") + " missing"
			}
			gaps = append(gaps, strings.TrimSpace(fmt.Sprintf("Gap on %s, %s to %s: %s %s", n.Node, out.Time(g.FromUnixNs), out.Time(g.ToUnixNs), lacks, g.Damaged)))
		}
	}
	lines := []string{fmt.Sprintf("Covers %s (%s), from %s to %s",
		human.Plural(len(covered), "node"), strings.Join(human.FirstOf(covered, "more"), ", "), out.Time(c.GetFromUnixNs()), out.Time(c.GetToUnixNs()))}
	return append(append(lines, human.FirstOf(gaps, "more gaps; -o json lists them")...), human.FirstOf(silent, "more nodes do not answer")...)
}
