package projections

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/policy"
)

// Most policies of a tier select all pods, and end with a rule about all pods or all addresses. As items, these peers
// would cost a row for each identity of the cluster in each scope of the node. So they become base classes instead.

// everyIPv6 is the network ::/0. A rule about 0.0.0.0/0 applies to all that do not have its mark.
var everyIPv6 = &policy.Peer{CIDR: netip.PrefixFrom(netip.IPv6Unspecified(), 0), Inside: true}

var everyIPv6Keys = []string{everyIPv6.Key()}

func isEveryIPv4(p *policy.Peer) bool { return p.Inside && p.CIDR.Bits() == 0 && p.CIDR.Addr().Is4() }

// isEveryPod reports whether a peer of a rule with a tier matches exactly the workloads of this cluster.
func (e env) isEveryPod(p *policy.Peer) bool {
	const before, after = policy.SourceK8s + ":" + policy.KeyCluster + " in (", ")," + policy.SourceK8s + ":" + policy.KeyNamespace
	return p.Selector != nil && p.Selector.String() == before+e.cluster+after
}

// addWidePeers sets what a rule with a tier matches without items, and returns its other peers.
func (e env) addWidePeers(s *ruleSet, r *rule) (others []policy.Peer) {
	// The item for a named port of any peer would match other clusters too.
	named := s.direction == policy.Egress && slices.ContainsFunc(r.ports, func(p policy.Port) bool { return p.Name != "" })
	ipv6 := false
	for _, p := range r.from.Peers {
		switch {
		case isEveryIPv4(&p):
			r.everyIPv4 = true
		case e.isEveryPod(&p) && !named:
			r.bases |= 1 << basePod
		default:
			others, ipv6 = append(others, p), ipv6 || (p.Inside && p.CIDR == everyIPv6.CIDR)
		}
	}
	if r.everyIPv4 && ipv6 && !named {
		r.any, r.everyIPv4 = true, false
	}
	if r.everyIPv4 {
		s.add(item{peer: everyIPv6})
	}
	return others
}

// matchesWithoutItems reports whether a rule applies to peers of c by its base classes, or because it is for everybody.
func (r *rule) matchesWithoutItems(c *class) bool {
	if r.any || r.bases.has(c.base) {
		return true
	}
	if !r.everyIPv4 || c.base == baseWorldIPv6 {
		return false
	}
	for range c.among(everyIPv6Keys) {
		return false
	}
	return true
}
