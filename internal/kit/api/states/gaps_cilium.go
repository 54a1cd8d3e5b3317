package states

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cilium"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// ciliumGaps returns a gap if Cilium runs, and reads a policy in a way that changes one of some answers. The first is
// for what the client dials.
func ciliumGaps(view fsm.View, d *recorded.CNIProfile, answers []*verdict.Answer) []finding.Gap {
	if d.Name != recorded.Cilium || d.Enforces == recorded.No {
		return nil
	}
	cluster := cilium.Observed(view, d)
	forwarded := forwardedAnswers(view, answers[0])
	for _, a := range answers {
		if a.Service != nil || a.Egress.Reason == verdict.NotEvaluated { // each backend has its own answer
			continue
		}
		if gap := keptSource(view, a); gap != nil {
			return gap
		}
		o, err := cluster.Object(a.Question)
		if o == nil && err == nil && slices.Contains(forwarded, a) {
			o, err = cluster.ObjectIfForwarded(a.Question)
		}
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

// forwardedAnswers returns the answers for those backends that a client outside may reach through another node.
func forwardedAnswers(view fsm.View, a *verdict.Answer) []*verdict.Answer {
	if a.Service == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(a.Service.Backends), func(b *verdict.Answer) bool {
		if b.From.Endpoint != nil {
			return true
		}
		return len(hidingNodes(view, &recorded.CNIProfile{HidesLocalClients: recorded.No}, b, a.Service.Ref)) == 0
	})
}

// keptSource returns a gap if an answer takes a pod for its node, and the policy of the other node that it dials tells the two apart.
func keptSource(view fsm.View, a *verdict.Answer) []finding.Gap {
	if a.From.Endpoint == nil || a.To.Endpoint != nil || a.Ingress.Reason == verdict.NoPolicy {
		return nil
	}
	asPod, err := verdict.Ask(view, verdict.Projected(view), a.Question)
	if err != nil || asPod.Allowed() == (a.Egress.Allowed && a.Ingress.Allowed) { // the caller asks again, and reports the error
		return nil
	}
	outcome := map[bool]string{true: Allowed, false: Denied}[asPod.Allowed()]
	return []finding.Gap{{Kind: finding.OtherSource, Subject: recorded.Cilium, Detail: "of its pod", Reason: outcome}}
}

// otherReadings names the policies to which Cilium may give another meaning, whichever the connection is.
func otherReadings(view fsm.View, d *recorded.CNIProfile) (all []string) {
	for _, o := range cilium.Observed(view, d).Objections() {
		all = append(all, "a policy that Cilium reads otherwise ("+o.Name+" in docs/reference/cilium.md); "+
			"`varve audit why` checks one connection")
	}
	return all
}
