package policies

import (
	"cmp"
	"context"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Kinds of findings, as in UnusedRule.kind.
const (
	Idle     = "idle"
	Shadowed = "shadowed"
	Nobody   = "selects-nobody"
)

// rule is a rule of a present policy, and what is found about it.
type rule struct {
	ref      projections.RuleRef
	spec     *spec
	compiled *policy.Rule
	cases    []*trialCase
	found    *varvev1.UnusedRule // nil: it is not listed
}

// spec is a spec of a present policy.
type spec struct {
	*policy.Spec
	policy  *fsm.Policy
	index   int
	rules   []*rule
	selects bool // it has selected somebody during the period
}

// trialCase is a case, with its effect under all rules once that is needed.
type trialCase struct {
	*projections.TrialCase
	effect *projections.TrialEffect
}

func (c *trialCase) now() projections.TrialEffect {
	if c.effect == nil {
		c.effect = new(c.Effect(func(projections.RuleRef) bool { return true }))
	}
	return *c.effect
}

// subject is one direction of a workload or a node.
type subject struct {
	direction policy.Direction
	specs     []*spec
	always    bool
}

// finder holds the steps of Find.
type finder struct {
	*UsageHistory
	specs    []*spec
	rules    map[projections.RuleRef]*rule
	subjects []subject
}

// Find returns the rules that can go, in the order of policies. uses is the sum over all nodes. If it is nil, no rule
// counts as idle.
//
// Without any or all of the rules that are shadowed or select nobody, no verdict between the workloads of the period
// changes. Without the idle ones too, no recorded or open connection is cut. The cautions of a rule name the exceptions.
func (h *UsageHistory) Find(ctx context.Context, uses *varvev1.RuleUses) ([]*varvev1.UnusedRule, error) {
	f := &finder{UsageHistory: h, rules: map[projections.RuleRef]*rule{}}
	if err := f.gather(ctx); err != nil {
		return nil, err
	}
	var all []*rule
	for _, s := range f.specs {
		all = append(all, s.rules...)
	}
	for _, r := range narrowFirst(all) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		// A rule may have been used by a node that is gone, or by a workload that the log no longer has.
		used := uses.GetRules()[r.ref.String()].GetLastUnixNs() >= h.fromNS
		switch {
		case len(r.cases) > 0 && f.isShadowed(r):
			r.list(Shadowed, "")
		case used, r.spec.selects && r.onlyIsolates():
		case len(r.cases) == 0:
			r.list(Nobody, r.whyNobody())
		case uses != nil && r.ref.Section.Denies():
			r.list(Idle, "it has denied nothing")
		case uses != nil && r.ref.Section.Passes():
			r.list(Idle, "it has passed nothing on")
		case uses != nil:
			r.list(Idle, "it has admitted nothing")
		}
	}
	for _, s := range f.subjects {
		s.warnOfDefaultDeny()
		s.warnOfNames()
	}
	var out []*varvev1.UnusedRule
	for _, s := range f.specs {
		if len(s.rules) == 0 && !s.selects { // only the kinds of Kubernetes can be without rules
			out = append(out, &varvev1.UnusedRule{Rule: s.policy.Ref.String(), Policy: s.policy.Ref.PB(), Kind: Nobody, Because: s.whyNobody()})
		}
		for _, r := range s.rules {
			if r.found != nil {
				f.explain(r, uses.GetRules()[r.ref.String()])
				out = append(out, r.found)
			}
		}
	}
	return out, nil
}

// gather finds the rules, the subjects of the period, and the cases of each rule.
func (f *finder) gather(ctx context.Context) error {
	specs := map[projections.TrialSpec]*spec{}
	for p := range f.View.Policies() {
		for i := range p.Specs {
			s := &spec{Spec: &p.Specs[i], policy: p, index: i}
			f.specs, specs[projections.TrialSpec{Policy: p, Index: i}] = append(f.specs, s), s
			for j := range s.Rules {
				ref := projections.RefOf(p.Policy, i, &s.Rules[j])
				if f.rules[ref] == nil { // a rule for the API server has two parts
					f.rules[ref] = &rule{ref: ref, spec: s, compiled: &s.Rules[j]}
					s.rules = append(s.rules, f.rules[ref])
				}
			}
		}
	}
	trial, lives := f.trial(f.fromNS)
	for n := range f.View.Nodes() {
		if !n.Left {
			lives = append(lives, &life{node: n.Name})
		}
	}
	seen := map[*projections.TrialSubject]bool{}
	for _, l := range lives {
		for _, d := range []policy.Direction{policy.Egress, policy.Ingress} {
			if l.remote || ctx.Err() != nil {
				break
			}
			s, err := trial.Subject(l.node, l.workload, d)
			if err != nil {
				return err
			}
			if seen[s] {
				continue
			}
			seen[s] = true
			own := subject{direction: d, always: s.Always}
			for _, at := range s.Specs {
				specs[at].selects = true
				own.specs = append(own.specs, specs[at])
			}
			f.subjects = append(f.subjects, own)
			cases, err := s.Cases()
			if err != nil {
				return err
			}
			f.addCases(cases)
		}
	}
	return ctx.Err()
}

func (f *finder) addCases(cases []*projections.TrialCase) {
	for _, c := range cases {
		shared := &trialCase{TrialCase: c}
		for _, ref := range c.Rules {
			if r, ok := f.rules[ref]; ok {
				r.cases = append(r.cases, shared)
			}
		}
	}
}

// narrowFirst sorts rules in the order in which they are tried. Of rules that shadow each other, the last one stays: that
// with the shortest selectors, which is the likeliest to cover later workloads too, and then the oldest.
func narrowFirst(rules []*rule) []*rule {
	length := map[*rule]int{}
	for _, r := range rules {
		length[r] = len(r.spec.Subject.String())
		if i := slices.IndexFunc(r.compiled.Peers, func(p policy.Peer) bool { return p.Selector != nil }); i >= 0 {
			length[r] += len(r.compiled.Peers[i].Selector.String())
		}
	}
	slices.Reverse(rules)
	slices.SortStableFunc(rules, func(a, b *rule) int {
		return cmp.Or(cmp.Compare(length[b], length[a]), cmp.Compare(b.spec.policy.Created, a.spec.policy.Created))
	})
	return rules
}

// isShadowed reports whether nothing changes without r: neither alone, nor together with the shadowed rules so far.
// In a tier, one of those may decide as soon as r is gone. So it also tries them with each single one left in place.
func (f *finder) isShadowed(r *rule) bool {
	return !slices.ContainsFunc(r.cases, func(c *trialCase) bool {
		changes := func(keep func(projections.RuleRef) bool) bool {
			return c.Effect(func(ref projections.RuleRef) bool { return ref != r.ref && keep(ref) }) != c.now()
		}
		if changes(func(projections.RuleRef) bool { return true }) || changes(f.stays) {
			return true
		}
		return slices.ContainsFunc(c.Rules, isTiered) && slices.ContainsFunc(c.Rules, func(left projections.RuleRef) bool {
			return !f.stays(left) && changes(func(ref projections.RuleRef) bool { return ref == left || f.stays(ref) })
		})
	})
}

func isTiered(ref projections.RuleRef) bool { return ref.Tier != policy.TierNetworkPolicy }

// stays reports whether a rule is not listed as shadowed.
func (f *finder) stays(ref projections.RuleRef) bool {
	r, ok := f.rules[ref]
	return !ok || r.found.GetKind() != Shadowed
}

func (r *rule) list(kind, because string) {
	r.found = &varvev1.UnusedRule{Rule: r.ref.String(), Policy: r.ref.Policy.PB(), Kind: kind, Because: because}
}

// onlyIsolates reports whether r is the way to write a default deny: a rule without peers and ports, such as `ingress: [{}]`.
func (r *rule) onlyIsolates() bool {
	written := rulesOf(r.spec.policy.Set.Specs[r.spec.index], r.ref.Section)[r.ref.Index]
	somebody := func(p *eventpb.Peer) bool { return p.GetEntity() != string(policy.EntityNone) }
	noPeers := !written.AnyPeer && !slices.ContainsFunc(written.Peers, somebody)
	return r.spec.DefaultDeny[r.ref.Section.Direction()] && noPeers && len(written.Ports) == 0
}

// rulesOf returns the rules of a section as they were written, before services and groups were resolved.
func rulesOf(s *eventpb.PolicySpec, section policy.Section) []*eventpb.Rule {
	return map[string][]*eventpb.Rule{
		"ingress": s.Ingress, "egress": s.Egress, "ingressDeny": s.IngressDeny, "egressDeny": s.EgressDeny,
	}[section.String()]
}

func (s *spec) whyNobody() string {
	if s.Nodes {
		return "its policy selects no node"
	}
	return "its policy selects no endpoint"
}

func (r *rule) whyNobody() string {
	switch {
	case !r.spec.selects:
		return r.spec.whyNobody()
	case !r.compiled.AllPorts && !slices.ContainsFunc(r.compiled.Ports, func(p policy.Port) bool { return p.Name == "" }):
		return "its peers match nobody, or nobody has its named ports"
	}
	return "its peers match nobody"
}

// explainShadow sets ShadowedBy and Because. It names few rules that are not listed themselves, and that give each
// connection of r the same verdict.
func (f *finder) explainShadow(r *rule) {
	var denied, admitted bool
	looksInside := slices.ContainsFunc(r.compiled.Ports, func(p policy.Port) bool { return p.DNS != nil || p.L7 != nil })
	var open [][]string // for each case, the rules that agree with its verdict
	for _, c := range r.cases {
		denies := c.now().Reason == abi.PolicyDenied
		denied, admitted = denied || denies, admitted || !denies
		var names []string
		for _, ref := range c.Rules {
			if f.stays(ref) && ref.Section.Denies() == denies {
				names = append(names, ref.String())
			}
		}
		if now := c.now(); looksInside && (now.AsksDNS || now.Requests != "") { // each rule may allow a part of the content
			for _, name := range names {
				open = append(open, []string{name})
			}
		} else if len(names) > 0 {
			open = append(open, names)
		}
	}
	// Few rules are enough. Take the one that covers the most cases, until none is left.
	for len(open) > 0 {
		count, best := map[string]int{}, open[0][0]
		for _, name := range slices.Concat(open...) {
			count[name]++
			if count[name] > count[best] {
				best = name
			}
		}
		r.found.ShadowedBy = append(r.found.ShadowedBy, best)
		open = slices.DeleteFunc(open, func(names []string) bool { return slices.Contains(names, best) })
	}
	slices.Sort(r.found.ShadowedBy)
	switch {
	case len(r.found.ShadowedBy) == 0 && isTiered(r.ref):
		r.found.Because = "its connections have the same verdict without it"
	case len(r.found.ShadowedBy) == 0:
		r.found.Because = "no policy isolates its endpoints"
	case denied && admitted:
		r.found.Because = "admitted or denied by other rules"
	case denied:
		r.found.Because = "denied by other rules"
	default:
		r.found.Because = "admitted by other rules"
	}
}
