package fsm

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// resolve replaces those peers of a policy that are only names: services by their backends,
// and groups by their addresses or ranges. It adds the peers that follow from the [PolicySettings].
func (s *State) resolve(p *policy.Policy) *policy.Policy {
	resolved := p.Resolve(func(peer *policy.Peer) (peers []policy.Peer, ok bool) {
		switch {
		case peer.Group != nil:
			return s.machinesOf(peer.Group)
		case peer.CIDRGroups != nil:
			return s.rangesOf(peer.CIDRGroups), true
		}
		for x := range s.namedBy(peer.Service) {
			peers = append(peers, s.peersOf(x)...)
		}
		return peers, true
	})
	return s.withAPIServer(resolved.With(s.currentPolicySettings().Settings))
}

// namedBy yields the services that a policy refers to, sorted by name.
func (s *State) namedBy(named *policy.Services) func(func(*Service) bool) {
	return func(yield func(*Service) bool) {
		if named.Labels == nil && named.Namespace != "" {
			if x, ok := lookup(s.services, ServiceRef{named.Namespace, named.Name}.key()); ok {
				yield(x)
			}
			return
		}
		for x := range all(s.services) {
			if named.Selects(x.Ref.Namespace, x.Ref.Name, x.Set.Labels) && !yield(x) {
				return
			}
		}
	}
}

// peersOf returns the peers that stand for a service in a policy: the endpoints that its
// selector matches or, without a selector, the addresses of its backends.
func (s *State) peersOf(x *Service) []policy.Peer {
	if len(x.Set.Selector) > 0 {
		pb := &eventpb.Selector{Requirements: []*eventpb.Requirement{requirement(policy.KeyNamespace, x.Ref.Namespace)}}
		if !x.Global() || tree(s.clusters).Len() == 0 { // a global service selects in all clusters
			pb.Requirements = append(pb.Requirements, requirement(policy.KeyCluster, s.cluster))
		}
		//purity:ordered CompileSelector sorts them
		for k, v := range x.Set.Selector {
			pb.Requirements = append(pb.Requirements, requirement(k, v))
		}
		selector, err := policy.CompileSelector(pb)
		if err != nil {
			return nil // selects nobody; cannot happen, because serviceRow has checked the labels
		}
		return []policy.Peer{{Selector: &selector}}
	}
	var addrs []netip.Addr
	for l := range s.listsOfService(x.Ref) {
		if !s.serves(l) {
			continue
		}
		for b := range s.backendsIn(l.Ref.key()) {
			addrs = append(addrs, b.Addr)
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	var peers []policy.Peer
	for _, a := range slices.Compact(addrs) {
		peers = append(peers, policy.Peer{CIDR: netip.PrefixFrom(a, a.BitLen())})
	}
	return peers
}

func requirement(key, value string) *eventpb.Requirement {
	return &eventpb.Requirement{Key: policy.SourceK8s + ":" + key, Operator: eventpb.Requirement_IN, Values: []string{value}}
}

// resolveAgain resolves policies again after services or groups have changed. It does so only for policies that refer
// to a peer for which match returns true.
func (s *State) resolveAgain(match func(*policy.Peer) bool) {
	if s.resolveLater {
		return
	}
	for _, key := range tree(s.policiesWithRefs).Keys() {
		row, ok := lookup(s.policies, key)
		if ok && row.RefersTo(match) {
			s.resolveRow(row)
		}
	}
}

// resolveAll resolves every policy again.
func (s *State) resolveAll() {
	for _, row := range slices.Collect(all(s.policies)) {
		s.resolveRow(row)
	}
}

func (s *State) resolveRow(row *Policy) {
	if resolved := s.resolve(row.Policy); resolved != row.Policy && !resolved.SamePeers(row.Policy) {
		next := *row
		next.Policy = resolved
		s.putPolicy(next)
	}
}

func anyPeer(*policy.Peer) bool          { return true }
func isService(p *policy.Peer) bool      { return p.Service != nil }
func isMachineGroup(p *policy.Peer) bool { return p.Group != nil }
func isCIDRGroup(p *policy.Peer) bool    { return p.CIDRGroups != nil }

// isPeerOf matches the peers that select a service if it has one of some sets of labels.
func isPeerOf(ref ServiceRef, labels ...map[string]string) func(*policy.Peer) bool {
	return func(p *policy.Peer) bool {
		selects := func(l map[string]string) bool { return p.Service.Selects(ref.Namespace, ref.Name, l) }
		return p.Service != nil && slices.ContainsFunc(labels, selects)
	}
}

// PoliciesAfter returns the policies that change if the given ones are set: these, and policies
// that refer to a group of ranges among them. References to groups are replaced by the
// ranges.
func (v View) PoliciesAfter(set []*policy.Policy) (out []*policy.Policy) {
	s := resume(v)
	others := false
	for _, p := range set {
		others = others || p.CIDRGroup != nil
		put(s, s.policies, &s.write.policy, policyKey(p.Ref), Policy{Policy: p})
	}
	for row := range all(s.policies) {
		if row.Revision == 0 || others && row.RefersTo(isCIDRGroup) {
			out = append(out, s.resolve(row.Policy))
		}
	}
	return out
}
