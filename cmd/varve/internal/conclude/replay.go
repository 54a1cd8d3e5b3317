package conclude

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/unseen"
	"github.com/varve-net/varve/internal/model/finding"
)

// Replay returns the answer of a replay. It adds the doubts to the response of an agent of release 2a528011 or earlier.
// A known difference is final, unless a node does not answer: scripts rely on the exit code 4 for that.
func Replay(req *varvev1.AuditReplayRequest, r *varvev1.AuditReplayResponse) Answer {
	if r.Plan == nil {
		r.Doubts = unseen.OfReplay(r)
	}
	if r.Plan == nil && req.Apply != nil && req.Manifest == "" { // it has tested only --delete
		r.Doubts = append(r.Doubts, finding.Doubts(&finding.Finding{Kind: finding.NodeTooOld, Nodes: []string{r.Node}})...)
	}
	a := Answer{No: r.DifferingFlows > 0, Doubts: r.Doubts}
	a.Final = a.No && !a.Has(finding.NodeSilent)
	return a
}
