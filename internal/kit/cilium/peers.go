package cilium

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// reservedPeers are the entities that a selector may match.
var reservedPeers = []policy.Entity{
	policy.EntityHost, policy.EntityRemoteNode, policy.EntityWorldIPv4, policy.EntityWorldIPv6, policy.EntityUnmanaged,
}

// labelsOf returns the labels that Cilium gives to one of reservedPeers.
func (c *Cluster) labelsOf(e policy.Entity) policy.Labels {
	labels := []policy.Label{{Source: policy.SourceReserved, Key: string(e)}}
	isWorld := e == policy.EntityWorldIPv4 || e == policy.EntityWorldIPv6
	if isWorld && !c.DualStack {
		labels[0].Key = string(policy.EntityWorld)
	}
	if e == policy.EntityRemoteNode && !slices.Contains(c.Disabled, recorded.NodeSelectors) {
		labels = append(labels, policy.Label{Source: policy.SourceK8s, Key: policy.KeyCluster, Value: c.View.Cluster()})
	}
	return policy.NewLabels(labels...)
}

// matchReserved adds the entities whose labels meet a selector that does not ask for them.
func matchReserved(c *Cluster, ref policy.Ref, r *policy.Rule) (isChanged bool) {
	var selectors []policy.Selector
	for _, p := range r.Peers {
		if p.Selector != nil {
			selectors = append(selectors, selectorOf(ref, *p.Selector))
		}
	}
	for _, e := range reservedPeers {
		labels := c.labelsOf(e)
		matches := func(s policy.Selector) bool { return s.Matches(labels) && !s.AsksFor(e) }
		if slices.ContainsFunc(selectors, matches) {
			r.Peers, isChanged = append(slices.Clip(r.Peers), policy.Peer{Entity: e}), true
		}
	}
	return isChanged
}

// selectorOf returns Cilium's selector for a peer. In a NetworkPolicy, only an empty namespaceSelector demands a namespace there.
func selectorOf(ref policy.Ref, s policy.Selector) policy.Selector {
	if ref.Kind != policy.KindNetworkPolicy || !strings.Contains(s.String(), policy.KeyNamespaceLabelPrefix) {
		return s
	}
	return mustSelect(slices.DeleteFunc(s.PB().Requirements, func(r *eventpb.Requirement) bool {
		return r.Key == policy.SourceK8s+":"+policy.KeyNamespace && r.Operator == eventpb.Requirement_EXISTS
	}))
}

// matchBeyondGroups adds all that is in no group, if a selector of groups needs no label.
func matchBeyondGroups(c *Cluster, _ policy.Ref, r *policy.Rule) (isChanged bool) {
	for _, p := range r.Peers {
		if p.CIDRGroups == nil || p.CIDRGroups.Labels == nil || !p.CIDRGroups.Labels.Matches(nil) {
			continue
		}
		except := slices.Clone(p.CIDRGroups.Except)
		for g := range c.View.Policies() {
			if g.CIDRGroup != nil && !p.CIDRGroups.Selects(g.Ref.Name, g.CIDRGroup) {
				except = append(except, g.CIDRGroup.Ranges...)
			}
		}
		slices.SortFunc(except, netip.Prefix.Compare)
		others := (&policy.CIDRGroups{Except: except}).Peers(&policy.CIDRGroup{Ranges: wholeRanges})
		r.Peers = slices.Concat(r.Peers, others, []policy.Peer{{Entity: policy.EntityCluster}})
		isChanged = true
	}
	return isChanged
}

var wholeRanges = []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}

// withoutWholeRanges takes the ranges of all addresses out of a CIDR group.
func withoutWholeRanges(c *Cluster, p *policy.Policy) *policy.Policy {
	isWhole := func(r netip.Prefix) bool { return r.Bits() == 0 }
	if !c.DualStack || p.CIDRGroup == nil || !slices.ContainsFunc(p.CIDRGroup.Ranges, isWhole) {
		return p
	}
	out := withSpecs(p, nil)
	out.CIDRGroup = &policy.CIDRGroup{Labels: p.CIDRGroup.Labels, Ranges: slices.DeleteFunc(slices.Clone(p.CIDRGroup.Ranges), isWhole)}
	return out
}

// openForMissingService opens the ports of a rule whose Services give no peer.
func openForMissingService(c *Cluster, _ policy.Ref, r *policy.Rule) bool {
	givesPeer := func(p policy.Peer) bool { return p.Service == nil || c.hasBackends(p.Service) }
	if len(r.Peers) == 0 || r.AllPorts || slices.ContainsFunc(r.Peers, givesPeer) {
		return false
	}
	r.AnyPeer, r.Peers = true, nil
	return true
}

// hasBackends reports whether one of some Services has a selector or a backend.
func (c *Cluster) hasBackends(named *policy.Services) bool {
	for x := range c.View.Services() {
		if !named.Selects(x.Ref.Namespace, x.Ref.Name, x.Set.Labels) {
			continue
		}
		if len(x.Set.Selector) > 0 {
			return true
		}
		for range c.View.BackendsOf(x.Ref) {
			return true
		}
	}
	return false
}

// admitNamespace adds the pods of the namespace to an ingress rule with an ipBlock.
func admitNamespace(c *Cluster, ref policy.Ref, r *policy.Rule) bool {
	hasBlock := slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.CIDR.IsValid() })
	if ref.Kind != policy.KindNetworkPolicy || r.Section != policy.SectionIngress || !hasBlock {
		return false
	}
	in := func(key, value string) *eventpb.Requirement {
		return &eventpb.Requirement{Key: policy.SourceK8s + ":" + key, Operator: eventpb.Requirement_IN, Values: []string{value}}
	}
	pods := mustSelect([]*eventpb.Requirement{in(policy.KeyNamespace, ref.Namespace), in(policy.KeyCluster, c.View.Cluster())})
	r.Peers = append(slices.Clip(r.Peers), policy.Peer{Selector: &pods})
	return true
}

// mustSelect compiles requirements that are known to be valid.
func mustSelect(requirements []*eventpb.Requirement) policy.Selector {
	s, err := policy.CompileSelector(&eventpb.Selector{Requirements: requirements})
	if err != nil {
		panic(err)
	}
	return s
}
