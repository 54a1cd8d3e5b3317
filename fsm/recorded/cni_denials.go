package recorded

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Denials says at which pods the CNI may not enforce what the policies of one state deny.
type Denials struct {
	profile *CNIProfile
	covers  func(node string) bool
	// all are the policies of the state, and doubtful those that the CNI may ignore everywhere.
	all, doubtful []*policy.Policy
}

// Denials takes the policies of a View. covers is a result of [CNIProfile.Coverage].
func (d *CNIProfile) Denials(view fsm.View, covers func(node string) bool) Denials {
	x := Denials{profile: d, covers: covers}
	for p := range view.Policies() {
		x.all = append(x.all, p.Policy)
		if d.MayIgnore(p.Policy) != "" {
			x.doubtful = append(x.doubtful, p.Policy)
		}
	}
	return x
}

// Uncertain reports, for each [policy.Direction], whether a pod has policies that deny something, and may not be enforced.
func (x Denials) Uncertain(view fsm.View, pod *fsm.Endpoint) (uncertain [2]bool) {
	identity, known := view.Identity(pod.Identity)
	if !known || x.profile.Enforces == No { // the nodes' mode in the log then allows everything
		return uncertain
	}
	policies := x.doubtful
	if !x.covers(pod.Node) || x.profile.Skips(pod) {
		policies, uncertain = x.all, [2]bool{x.profile.AlwaysIsolates, x.profile.AlwaysIsolates}
	}
	for _, p := range policies {
		for i := range p.Specs {
			if spec := &p.Specs[i]; spec.Selects(identity.Labels) {
				uncertain[policy.Egress] = uncertain[policy.Egress] || mayDeny(spec, policy.Egress)
				uncertain[policy.Ingress] = uncertain[policy.Ingress] || mayDeny(spec, policy.Ingress)
			}
		}
	}
	return uncertain
}

func mayDeny(spec *policy.Spec, d policy.Direction) bool {
	denies := func(r policy.Rule) bool { return r.Section.Direction() == d && r.Section.Denies() }
	return spec.DefaultDeny[d] || slices.ContainsFunc(spec.Rules, denies)
}
