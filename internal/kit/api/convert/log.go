package convert

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// Results converts the results of a group. head is the newest revision that they name.
func Results(results []log.Result) (out []*varvev1.AppendResult, head uint64) {
	out = make([]*varvev1.AppendResult, len(results))
	for i, r := range results {
		out[i] = &varvev1.AppendResult{
			Outcome:   varvev1.Outcome(r.Outcome),
			Revision:  uint64(r.Revision),
			Reason:    r.Reason,
			Rejection: uint32(r.Rejection),
		}
		head = max(head, uint64(r.Head))
	}
	return out, head
}

// Head converts a signed head.
func Head(h *witness.Head) *varvev1.SignedHead {
	out := &varvev1.SignedHead{
		Line: h.String(), Cluster: h.Cluster, Node: h.Node, Key: h.Key[:], SignedUnixNs: h.SignedNS,
		Revision: uint64(h.Revision), Chain: h.Chain[:], State: h.State[:],
	}
	if !h.InForce.IsZero() {
		out.InForce = h.InForce[:]
	}
	return out
}
