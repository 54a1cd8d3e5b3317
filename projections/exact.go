package projections

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// exactPeers has what [fsm.CorrectionExactPeers] changes in the tables. The zero value has the old rules.
type exactPeers struct {
	on         bool
	apiServers []netip.Addr
}

func exactPeersOf(v fsm.View) exactPeers {
	if !v.Corrected(fsm.CorrectionExactPeers) {
		return exactPeers{}
	}
	return exactPeers{on: true, apiServers: v.APIServerAddresses()}
}

// maySelect reports whether a selector of endpoints may match the peers of a base class, whatever their labels are.
// It matches a reserved identity only if it asks for a reserved label, and not because the identity lacks some label.
func (x exactPeers) maySelect(s *policy.Selector, base uint64) bool {
	if !x.on || base == basePod || base == baseMesh {
		return true
	}
	return slices.ContainsFunc(s.PB().Requirements, func(r *eventpb.Requirement) bool {
		return strings.HasPrefix(r.Key, policy.SourceReserved+":") &&
			(r.Operator == eventpb.Requirement_IN || r.Operator == eventpb.Requirement_EXISTS)
	})
}

// excludesPods returns abi.PolicyExcludesPods if a rule may keep out some containers, but not one that is unknown.
func (x exactPeers) excludesPods(r *rule, rs *ruleSet) uint32 {
	if !x.on || r.audit {
		return 0
	}
	if !r.deny && (r.from == nil || !r.from.Section.Passes()) {
		return 0
	}
	selectsPods := func(key string) bool { // the address of a destination is always known
		p := rs.items[key].peer
		return p.Selector != nil || (p.Inside && rs.direction == policy.Ingress)
	}
	onlyKnownPods := r.bases.has(basePod) && !r.bases.has(uint64(abi.IdentityUnmanaged))
	if onlyKnownPods || len(r.named) > 0 || slices.ContainsFunc(r.items, selectsPods) {
		return abi.PolicyExcludesPods
	}
	return 0
}

// fullNode is how many [fsm.Node.Addresses] a node has at least if there was no room for more.
const fullNode = 62

// isFurther reports whether one of the LocalAddresses of n counts like its Addresses. local says that n is the node of
// the tables. There, the others also match ranges: see localPeer.
func (x exactPeers) isFurther(n *fsm.Node, local bool, a netip.Addr) bool {
	switch {
	case !x.on, !n.KubeAPIServer && slices.Contains(x.apiServers, a): // the entity kube-apiserver has it as a range
		return false
	case local:
		return len(n.Addresses) >= fullNode && !a.IsLinkLocalUnicast()
	}
	return a.Is6() || !a.IsLinkLocalUnicast() // 169.254.0.0/16 means something else on each machine
}

// further returns the LocalAddresses of n that count like its Addresses.
func (x exactPeers) further(n *fsm.Node, local bool) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(n.LocalAddresses), func(a netip.Addr) bool { return !x.isFurther(n, local, a) })
}

// local returns the other LocalAddresses of the node of the tables.
func (x exactPeers) local(n *fsm.Node) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(n.LocalAddresses), func(a netip.Addr) bool { return x.isFurther(n, true, a) })
}
