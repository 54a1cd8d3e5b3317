package states

import (
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cilium"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// ciliumGaps returns a gap if Cilium runs, and reads a policy in a way that changes one of some answers.
func ciliumGaps(view fsm.View, d *recorded.CNIProfile, answers []*verdict.Answer) []finding.Gap {
	if d.Name != recorded.Cilium || d.Enforces == recorded.No {
		return nil
	}
	cluster := cilium.Observed(view, d)
	for _, a := range answers {
		if a.Service != nil || a.Egress.Reason == verdict.NotEvaluated { // each backend has its own answer
			continue
		}
		o, err := cluster.Object(a.Question)
		if err != nil {
			return []finding.Gap{{Kind: finding.UnreadSettings, Name: d.Name, Detail: err.Error()}}
		}
		if o == nil {
			continue
		}
		gap := finding.Gap{Kind: finding.DifferInCilium, Name: o.Name, Reason: o.Effect}
		if o.Policy != (policy.Ref{}) {
			gap.Policy = o.Policy.String()
		}
		return []finding.Gap{gap}
	}
	return nil
}
