package gitops

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// nameLabel is the label with which each namespace has its own name.
const nameLabel = "kubernetes.io/metadata.name"

// isInForce reports whether a state has what a manifest says. have is its object of that name, or nil.
func isInForce(view fsm.View, have, written *eventpb.Object) bool {
	if have == nil {
		return isEmpty(written)
	}
	switch v := written.Value.(type) {
	case *eventpb.Object_Policy:
		return proto.Equal(have.GetPolicy(), v.Policy)
	case *eventpb.Object_Namespace:
		return maps.Equal(have.GetNamespace().Labels, v.Namespace.Labels)
	case *eventpb.Object_NodeLabels:
		return maps.Equal(have.GetNodeLabels().Labels, v.NodeLabels.Labels)
	case *eventpb.Object_Service:
		return view.SameService(namingOwnAddresses(v.Service.Set, have.GetService()))
	case *eventpb.Object_Backends:
		return view.BackendsDiff(v.Backends) == nil
	case *eventpb.Object_Edge:
		return view.SameVIPConfig(v.Edge)
	case *eventpb.Object_Assertion:
		return proto.Equal(have.GetAssertion(), v.Assertion)
	}
	return true // an export has only its name
}

// isEmpty reports whether a manifest says that there is no object: a node has one only if it has labels.
func isEmpty(written *eventpb.Object) bool {
	return written.GetNodeLabels() != nil && len(written.GetNodeLabels().Labels) == 0
}

// namingOwnAddresses makes a manifest that names addresses or node ports equal to a service that has got them from pools.
func namingOwnAddresses(written *eventpb.ServiceSet, service *eventpb.ServiceObject) *eventpb.ServiceSet {
	set, have := proto.CloneOf(written), service.Set
	if len(set.LoadBalancerIps) > 0 && slices.EqualFunc(set.LoadBalancerIps, have.LoadBalancerIps, bytes.Equal) {
		set.LoadBalancerIps = service.Allocation.Reported
	}
	for _, address := range set.ClusterIps {
		if len(address) == 4 {
			set.Ipv4FromPool = have.Ipv4FromPool
		} else {
			set.Ipv6FromPool = have.Ipv6FromPool
		}
	}
	if !slices.ContainsFunc(set.Ports, func(p *eventpb.ServicePort) bool { return p.NodePort == 0 }) {
		set.NodePortsFromPool = have.NodePortsFromPool
	}
	return set
}

// nextValue returns the object for the event that puts a manifest in force. have is the present one, or nil.
func nextValue(have, written *eventpb.Object, nowNS int64) *eventpb.Object {
	if isEmpty(written) {
		return nil
	}
	next := &eventpb.Object{Kind: written.Kind, Stream: written.Stream, Value: written.Value, SharesWith: have.GetSharesWith()}
	switch v := written.Value.(type) {
	case *eventpb.Object_Export:
		next.Value = &eventpb.Object_Export{Export: &eventpb.ServiceExported{Ref: v.Export.Ref, SinceUnixNs: nowNS}}
	case *eventpb.Object_Service:
		next.Value = &eventpb.Object_Service{Service: keepingVIPs(v.Service.Set, have.GetService().GetAllocation())}
	}
	return next
}

// keepingVIPs returns a service that begins with the addresses which pools have given it. So their announcements go on.
func keepingVIPs(written *eventpb.ServiceSet, had *eventpb.Allocation) *eventpb.ServiceObject {
	set := proto.CloneOf(written)
	for _, a := range had.GetPooled() {
		set.LoadBalancerIps = append(set.LoadBalancerIps, a.Address)
	}
	slices.SortFunc(set.LoadBalancerIps, func(a, b []byte) int { return cmp.Or(cmp.Compare(len(a), len(b)), bytes.Compare(a, b)) })
	set.LoadBalancerIps = slices.CompactFunc(set.LoadBalancerIps, bytes.Equal)
	return &eventpb.ServiceObject{
		Set:        set,
		Allocation: &eventpb.Allocation{Reported: written.LoadBalancerIps, Pooled: had.GetPooled(), Released: had.GetReleased()},
	}
}
