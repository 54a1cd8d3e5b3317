package policy

import (
	"slices"
)

// NeedsOldPeers reports whether a policy may rely on what the correction exact-peers changes. A rule that denies, or
// passes, with a purely negative selector stops matching the world and nodes. And for a node, remote-node stops matching
// the containers of other nodes: a rule may then deny less, or cut them off from an API server.
func NeedsOldPeers(p *Policy) bool {
	for i := range p.Specs {
		for j := range p.Specs[i].Rules {
			r := &p.Specs[i].Rules[j]
			has := func(is func(Peer) bool) bool { return slices.ContainsFunc(r.Peers, is) }
			deniesByNegation := (r.Section.Denies() || r.Section.Passes()) && has(isNegative)
			intoNodes := p.Specs[i].Nodes && r.Section.Direction() == Ingress
			namesOtherNodes := intoNodes && has(isOtherNode) && !has(isEveryPod)
			if deniesByNegation || namesOtherNodes {
				return true
			}
		}
	}
	return false
}

func isNegative(p Peer) bool {
	return p.Selector != nil && p.Selector.Matches(NewLabels())
}

func isOtherNode(p Peer) bool {
	return p.Entity == EntityRemoteNode || p.Nodes != nil || p.NodeRanges != nil
}

func isEveryPod(p Peer) bool { return p.Entity != "" && p.Entity.MatchesPods() }
