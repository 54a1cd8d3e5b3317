package projections

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log"
)

// mergeCauses returns the union of some causes, each of which is sorted. The result may share their memory. It sorts
// all of them, so collect the causes first, and call it once.
func mergeCauses(all []Cause) Cause {
	if len(all) == 1 {
		return all[0]
	}
	events := make([]log.Revision, 0, len(all))
	rules := make([]*RuleRef, 0, len(all)) // a RuleRef is too large to move while sorting
	for _, c := range all {
		events = append(events, c.Events...)
		for i := range c.Rules {
			rules = append(rules, &c.Rules[i])
		}
	}
	slices.SortFunc(rules, compareRuleRefs)
	rules = slices.CompactFunc(rules, func(a, b *RuleRef) bool { return *a == *b })
	out := Cause{Events: slices.Clone(ascending(events))}
	out.Rules = slices.Grow(out.Rules, len(rules))
	for _, r := range rules {
		out.Rules = append(out.Rules, *r)
	}
	return out
}

func compareRuleRefs(a, b *RuleRef) int {
	if c := a.Policy.Compare(b.Policy); c != 0 {
		return c
	}
	return cmp.Or(
		cmp.Compare(a.Spec, b.Spec),
		cmp.Compare(a.Section, b.Section),
		cmp.Compare(a.Index, b.Index),
		cmp.Compare(a.Implicit, b.Implicit),
	)
}

// causeLists collects causes by what they explain.
type causeLists[K comparable] map[K][]Cause

func (l causeLists[K]) add(key K, c Cause) { l[key] = append(l[key], c) }

// merged returns the union of each key's causes.
func (l causeLists[K]) merged() map[K]Cause {
	out := make(map[K]Cause, len(l))
	for key, all := range l {
		out[key] = mergeCauses(all)
	}
	return out
}

// collectCauses adds each rule of t to the items that it uses, and to the prefixes that it names, with their exceptions.
func (t *table) collectCauses(items causeLists[string], prefixes causeLists[netip.Prefix]) {
	for i, r := range t.rules {
		if len(r.items)+len(r.named) == 0 {
			continue
		}
		cause := t.cause([]int{i})
		for _, key := range r.items {
			items.add(key, cause)
			if p := t.scope.items[key].peer; p.CIDR.IsValid() {
				prefixes.add(p.CIDR, cause)
				for _, e := range p.Except {
					prefixes.add(e, cause)
				}
			}
		}
		for _, key := range r.named {
			items.add(key, cause)
		}
	}
}

// collectPrefixes adds the same prefixes as collectCauses does for a table with this scope, without causes.
func (s *scope) collectPrefixes(prefixes causeLists[netip.Prefix]) {
	for _, key := range s.keys {
		if p := s.items[key].peer; p != nil && p.CIDR.IsValid() {
			for _, prefix := range append([]netip.Prefix{p.CIDR}, p.Except...) {
				prefixes[prefix] = []Cause{{}}
			}
		}
	}
}

// cause returns the rules that use the items of c.
func (c *class) cause(byItem map[string]Cause) Cause {
	all := make([]Cause, 0, len(c.tokens))
	for i, t := range c.tokens {
		if i == 0 || t.item != c.tokens[i-1].item {
			all = append(all, byItem[t.item])
		}
	}
	return mergeCauses(all)
}
