package kubernetes

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log/eventpb"
)

// isVersion reports whether a policy in the log is the wanted version of an object. The log has a large policy without
// its manifest.
func isVersion(have, wanted *eventpb.PolicySet) bool {
	if have.Uid != wanted.GetUid() {
		return false
	}
	if have.Manifest != "" {
		return have.Manifest == wanted.GetManifest()
	}
	return proto.Equal(writtenRules(have), writtenRules(wanted))
}

// writtenRules returns the rules or ranges of a policy, without the peers that [selectPods] and
// [Follower.withOuterNodes] add.
func writtenRules(set *eventpb.PolicySet) *eventpb.PolicySet {
	set = proto.CloneOf(&eventpb.PolicySet{Specs: set.GetSpecs(), CidrGroup: set.GetCidrGroup()})
	for rule := range nodeRules(set) {
		rule.Peers = slices.DeleteFunc(rule.Peers, func(p *eventpb.Peer) bool { return p.GetCidr() != nil })
	}
	isBlockLabel := func(r *eventpb.Requirement) bool { return strings.Contains(r.Key, blockHost+"/") }
	for _, spec := range set.Specs {
		for _, rule := range slices.Concat(spec.Ingress, spec.Egress) {
			rule.Peers = slices.DeleteFunc(rule.Peers, func(p *eventpb.Peer) bool {
				return slices.ContainsFunc(p.GetEndpoints().GetRequirements(), isBlockLabel)
			})
		}
	}
	return set
}
