package policies

import (
	"slices"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Texts of UnusedRule.cautions.
const (
	cautionDefaultDeny = "removing the listed rules of its policy lifts the default deny"
	cautionNames       = "toFQDNs rules learn their addresses through it"
	cautionGuard       = "removing it may open what it denies"
	cautionLater       = "it also holds against policies that are written later"
	cautionYoung       = "younger than the period"
	cautionWould       = "it may apply to connections that were recorded under earlier rules"
	cautionPort        = "connections reach its port, but no request has matched it"
)

func (r *rule) warn(text string) {
	if !slices.Contains(r.found.Cautions, text) {
		r.found.Cautions = append(r.found.Cautions, text)
	}
}

// rulesOf returns the rules of some specs that have the subject's direction.
func (s subject) rulesOf(specs ...*spec) (out []*rule) {
	for _, x := range specs {
		for _, r := range x.rules {
			if r.ref.Section.Direction() == s.direction {
				out = append(out, r)
			}
		}
	}
	return out
}

func isUnlisted(r *rule) bool { return r.found == nil }

// warnOfDefaultDeny marks the listed rules without which nothing isolates the subject. A spec isolates a direction
// only while it has a rule for it. A NetworkPolicy can do without, but only if its policyTypes say so.
func (s subject) warnOfDefaultDeny() {
	isolating := slices.DeleteFunc(slices.Clone(s.specs), func(x *spec) bool { return !x.DefaultDeny[s.direction] })
	if slices.ContainsFunc(isolating, func(x *spec) bool { return !x.Audit }) {
		isolating = slices.DeleteFunc(isolating, func(x *spec) bool { return x.Audit })
	}
	remains := func(x *spec) bool {
		rules := s.rulesOf(x)
		return len(rules) == 0 || slices.ContainsFunc(rules, isUnlisted)
	}
	if s.always || slices.ContainsFunc(isolating, remains) {
		return
	}
	for _, r := range s.rulesOf(isolating...) {
		r.found.LiftsDefaultDeny = true
		r.warn(cautionDefaultDeny)
	}
}

// warnOfNames marks idle DNS rules that a rule about names still needs. A client may keep an address for long.
func (s subject) warnOfNames() {
	rules := s.rulesOf(s.specs...)
	isName := func(p policy.Peer) bool { return p.FQDN != policy.FQDNSelector{} }
	if !slices.ContainsFunc(rules, func(r *rule) bool { return isUnlisted(r) && slices.ContainsFunc(r.compiled.Peers, isName) }) {
		return
	}
	for _, r := range rules {
		if r.found.GetKind() == Idle && slices.ContainsFunc(r.compiled.Ports, func(p policy.Port) bool { return p.DNS != nil }) {
			r.warn(cautionNames)
		}
	}
}

// explain completes what is said about a listed rule.
func (f *finder) explain(r *rule, use *varvev1.RuleUse) {
	r.found.LastUsedUnixNs = use.GetLastUnixNs()
	if r.found.Kind == Shadowed {
		f.explainShadow(r)
		sameTier := func(ref projections.RuleRef) bool { return ref.Tier == r.ref.Tier && f.stays(ref) }
		if isTiered(r.ref) && slices.ContainsFunc(r.cases, func(c *trialCase) bool { return !slices.ContainsFunc(c.Rules, sameTier) }) {
			r.warn(cautionLater)
		}
		return
	}
	if r.found.Kind == Idle && r.ref.Section.Denies() {
		r.warn(cautionGuard)
	}
	if use.GetWouldUnixNs() >= f.fromNS {
		r.warn(cautionWould)
	}
	if use.GetPortUnixNs() >= f.fromNS {
		r.warn(cautionPort)
	}
	if f.isYoung(r) {
		r.warn(cautionYoung)
	}
}

// isYoung reports whether the policy did not have the rule, at any position, when the period began.
func (f *finder) isYoung(r *rule) bool {
	old, ok := f.start.Policy(r.ref.Policy)
	now := r.spec.policy.Set.Specs[r.spec.index]
	same := func(x *eventpb.Rule) bool { return proto.Equal(x, rulesOf(now, r.ref.Section)[r.ref.Index]) }
	return !ok || (old.Revision != r.spec.policy.Revision && !slices.ContainsFunc(old.Set.Specs, func(s *eventpb.PolicySpec) bool {
		return proto.Equal(s.Subject, now.Subject) && slices.ContainsFunc(rulesOf(s, r.ref.Section), same)
	}))
}
