package intent

import (
	"maps"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy/suggest"
)

// Flagger has a pair of Services, NAME-primary and NAME-canary. Between rollouts only the primary pods run.

// primaryOf returns the other Service of a canary.
func primaryOf(view fsm.View, canary *fsm.Service) (*fsm.Service, bool) {
	name, hasSuffix := strings.CutSuffix(canary.Ref.Name, "-canary")
	primary, exists := view.Service(fsm.ServiceRef{Namespace: canary.Ref.Namespace, Name: name + "-primary"})
	if !hasSuffix || !exists {
		return nil, false
	}
	isSuffixed := func(p, c string) bool { return p == c+"-primary" }
	return primary, len(primary.Set.Selector) > 0 && maps.EqualFunc(primary.Set.Selector, canary.Set.Selector, isSuffixed)
}

func isCanary(view fsm.View, x *fsm.Service) bool {
	_, is := primaryOf(view, x)
	return is
}

// forCanaries adds the flows that Flagger's canaries will have.
func (p *Plan) forCanaries(flows []suggest.Flow) (out []suggest.Flow) {
	type pair struct{ primary, canary map[string]string }
	pairs := map[string][]pair{} // by namespace
	for x := range p.in.View.Services() {
		if primary, is := primaryOf(p.in.View, x); is {
			pairs[x.Ref.Namespace] = append(pairs[x.Ref.Namespace], pair{primary.Set.Selector, x.Set.Selector})
		}
	}
	stages := func(party suggest.Party) []suggest.Party {
		if party.Workload == nil {
			return []suggest.Party{party}
		}
		for _, x := range pairs[party.Workload.Namespace] {
			if (suggest.Selector{Labels: x.primary}).Matches(*party.Workload) {
				canary := party
				canary.Workload = &suggest.Workload{Namespace: party.Workload.Namespace, Labels: maps.Clone(party.Workload.Labels)}
				maps.Copy(canary.Workload.Labels, x.canary)
				return []suggest.Party{party, canary}
			}
		}
		return []suggest.Party{party}
	}
	for _, f := range flows {
		out = append(out, f.Between(stages(f.From), stages(f.To))...)
	}
	return out
}
