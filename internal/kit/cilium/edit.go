package cilium

import (
	"slices"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// AsWritten returns a policy of a View without the peers that the state has given it.
func AsWritten(p *policy.Policy) *policy.Policy {
	return p.Resolve(func(*policy.Peer) ([]policy.Peer, bool) { return nil, false })
}

// withSpecs returns another version of a policy. It has no manifest, so that nobody takes the two for equal.
func withSpecs(p *policy.Policy, specs []policy.Spec) *policy.Policy {
	set := &eventpb.PolicySet{Ref: p.Set.Ref, Specs: p.Set.Specs, CidrGroup: p.Set.CidrGroup}
	return &policy.Policy{Ref: p.Ref, Set: set, Specs: specs, CIDRGroup: p.CIDRGroup}
}

// ruleEdit changes a copy of a rule, and reports whether it did. The copy shares its lists with the original.
type ruleEdit func(c *Cluster, ref policy.Ref, r *policy.Rule) bool

// eachRule returns the reading that edits all rules. The rules of tiers were not compared with Cilium's, and stay.
func eachRule(edit ruleEdit) func(*Cluster, *policy.Policy) *policy.Policy {
	return func(c *Cluster, p *policy.Policy) *policy.Policy {
		if policy.KindTiered(p.Ref.Kind) {
			return p
		}
		specs, isChanged := slices.Clone(p.Specs), false
		for i := range specs {
			specs[i].Rules = slices.Clone(specs[i].Rules)
			for j := range specs[i].Rules {
				isChanged = edit(c, p.Ref, &specs[i].Rules[j]) || isChanged
			}
		}
		if !isChanged {
			return p
		}
		return withSpecs(p, specs)
	}
}

// refused drops a policy that needs a setting which is off.
func refused(c *Cluster, p *policy.Policy) *policy.Policy {
	if c.MayIgnore(p) != "" {
		return nil
	}
	return p
}
