package fsm

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/policy"
)

// A missing CIDR group matches no address. So its deletion would let in all that deny rules have kept out with it.

// DeniersOf returns the policies whose deny rules need a CIDR group, which the View may lack. A rule needs a group that it
// names. It needs one that it selects by labels, unless other groups give it the same CIDRs.
func (v View) DeniersOf(group *policy.Policy) []policy.Ref { return v.tables().deniersOf(group) }

func (t *tables) deniersOf(group *policy.Policy) (deniers []policy.Ref) {
	if group.CIDRGroup == nil {
		return nil
	}
	needs := func(s *policy.CIDRGroups) bool {
		return s.Selects(group.Ref.Name, group.CIDRGroup) && (s.Labels == nil || !t.othersReplace(group, s))
	}
	for _, key := range tree(t.policiesWithRefs).Keys() {
		row, ok := lookup(t.policies, key)
		if ok && slices.ContainsFunc(row.DeniedGroups(), needs) {
			deniers = append(deniers, row.Policy.Ref)
		}
	}
	return deniers
}

// othersReplace reports whether the other selected groups have all CIDRs of a group.
func (t *tables) othersReplace(group *policy.Policy, s *policy.CIDRGroups) bool {
	others := map[netip.Prefix]bool{}
	for g := range t.cidrGroups {
		if g.Policy.Ref == group.Ref || !s.Selects(g.Policy.Ref.Name, g.CIDRGroup) {
			continue
		}
		for _, r := range g.CIDRGroup.Ranges {
			others[r] = true
		}
	}
	return !slices.ContainsFunc(group.CIDRGroup.Ranges, func(r netip.Prefix) bool { return !others[r] })
}

// CheckDeletion returns an error if a policy is a CIDR group that a deny rule needs.
func (v View) CheckDeletion(p *policy.Policy) error { return v.tables().checkDeletion(p) }

func (t *tables) checkDeletion(p *policy.Policy) error {
	deniers := t.deniersOf(p)
	if len(deniers) == 0 {
		return nil
	}
	who := deniers[0].String()
	if len(deniers) > 1 {
		who += fmt.Sprintf(" and %d more", len(deniers)-1)
	}
	return fmt.Errorf("%s: deny rules of %s need this group, and would let its addresses pass; remove these rules first", p.Ref, who)
}

// CheckDeletionsSince returns an error if a deny rule needs a CIDR group that only an earlier View has.
func (v View) CheckDeletionsSince(before View) error { return v.tables().checkDeletionsSince(before) }

func (t *tables) checkDeletionsSince(before View) error {
	for g := range before.tables().cidrGroups {
		if _, stays := lookup(t.policies, policyKey(g.Policy.Ref)); stays {
			continue
		}
		if err := t.checkDeletion(g.Policy); err != nil {
			return err
		}
	}
	return nil
}

// guardsGroups reports whether an event must keep the groups that deny rules need. A follower of Kubernetes, whose events
// have an epoch, decides that itself: an agent keeps them, and a recorder states what another CNI does.
func (s *State) guardsGroups(c *change) bool {
	return s.corrected(CorrectionDeniedGroups) && !c.folded && c.event.GetEpoch() == 0
}

// MissingDeniedGroups returns the names of the CIDR groups that a policy's deny rules name, but that do not exist.
func (v View) MissingDeniedGroups(p *policy.Policy) (names []string) {
	for _, s := range p.DeniedGroups() {
		_, exists := v.Policy(policy.Ref{Kind: policy.KindCiliumCIDRGroup, Name: s.Name})
		if s.Labels == nil && !exists && !slices.Contains(names, s.Name) {
			names = append(names, s.Name)
		}
	}
	return names
}

// DeniersOfMissingGroups returns the policies that have [View.MissingDeniedGroups].
func (v View) DeniersOfMissingGroups() (deniers []*Policy) {
	for _, key := range tree(v.tables().policiesWithRefs).Keys() {
		row, ok := lookup(v.tables().policies, key)
		if ok && len(v.MissingDeniedGroups(row.Policy)) > 0 {
			deniers = append(deniers, row)
		}
	}
	return deniers
}
