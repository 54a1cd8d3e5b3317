package conclude

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict/finding"
)

// Replay returns the answer of a replay. A known difference is final, unless a node does not answer: scripts rely on
// the exit code 4 for that.
func Replay(r *varvev1.AuditReplayResponse) Answer {
	a := Answer{No: r.DifferingFlows > 0, Gaps: r.Doubts}
	a.Final = a.No && !a.Has(finding.NodeSilent)
	return a
}
