package kubernetes

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log/eventpb"
)

// keepsVersion reports whether the log's version of a policy stays in force.
//
// A stored entry of toServices may be limited to the policy's namespace, although its manifest names none. Only a change of
// the policy lifts that limit, so that no upgrade opens connections. A recorder enforces nothing, and lifts it at once.
func (f *Follower) keepsVersion(stored, wanted *eventpb.PolicySet) bool {
	if proto.Equal(stored, wanted) {
		return true
	}
	mayBeLimited := f.sight == nil && stored.Manifest == wanted.Manifest
	return mayBeLimited && proto.Equal(withOwnServices(stored), withOwnServices(wanted))
}

// withOwnServices returns a copy in which the entries of toServices without a namespace have that of the policy.
func withOwnServices(set *eventpb.PolicySet) *eventpb.PolicySet {
	set = proto.CloneOf(set)
	for _, spec := range set.Specs {
		for _, rule := range spec.Egress {
			for _, peer := range rule.Peers {
				if service := peer.GetService(); service != nil {
					service.Namespace = cmp.Or(service.Namespace, set.Ref.GetNamespace())
				}
			}
		}
	}
	return set
}
