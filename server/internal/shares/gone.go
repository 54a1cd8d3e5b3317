package shares

import (
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/internal/phrase"
)

// Gone returns an undecided group if a time without a record had flows. Older clients know no other sign of that.
// Each node reports its lost events and damaged files by itself.
func Gone(c *varvev1.Coverage) []*varvev1.AuditReplayGroup {
	unrecorded := func(g *varvev1.FlowGap) bool { return g.Gone && g.Lost+g.Overflowed == 0 && g.Damaged == "" }
	var nodes []string
	for _, n := range c.Nodes {
		if slices.ContainsFunc(n.Gaps, unrecorded) {
			nodes = append(nodes, n.Node)
		}
	}
	if nodes == nil {
		return nil
	}
	return []*varvev1.AuditReplayGroup{{
		From:    anything,
		To:      anything,
		Port:    anything,
		Was:     audit.Allowed.String(),
		Is:      undecided,
		Because: "gaps in the record of " + phrase.List(nodes, maxSamples),
		Samples: []string{"any connection"},
		Missing: []string{"flows that are gone"},
	}}
}
