package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// servicesAndEdge plans a manifest in an order in which no service loses an address, and no pool overlaps one that
// is about to shrink: services that have or ask for addresses, objects that exist, new objects, other services.
func (p *servicePlan) servicesAndEdge(services []*eventpb.ServiceSet, objects []*eventpb.EdgeSet) {
	var later []*eventpb.ServiceSet
	for _, set := range services {
		if wanted, _ := edge.Wanted(set); len(objects) > 0 && len(wanted)+len(set.LoadBalancerIps) == 0 {
			later = append(later, set)
		} else {
			p.service(set)
		}
	}
	for _, exists := range []bool{true, false} {
		for _, set := range objects {
			if old, ok := p.view.EdgeObject(set.Ref.Kind, set.Ref.Name); ok == exists {
				p.edgeObject(set, cmp.Or(old, new(fsm.EdgeObject)))
			}
		}
	}
	for _, set := range later {
		p.service(set)
	}
}

func (p *servicePlan) edgeObject(set *eventpb.EdgeSet, old *fsm.EdgeObject) {
	a := p.add(log.EdgeKindName(set.Ref.Kind), "", set.Ref.Name, old.Revision)
	for _, w := range edge.Doubts(set) {
		p.warn("%s: %s", edge.Name(set.Ref), w)
	}
	if old.Set.GetFromKubernetes() {
		p.warn("%s comes from Kubernetes, which will set it back; change it there", old)
	}
	if p.view.SameEdge(set) {
		a.Action = varvev1.AppliedService_UNCHANGED
		return
	}
	p.append(a, &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
}

// checkEdge returns the error with which the log would refuse the objects of a manifest.
func checkEdge(view fsm.View, objects []*eventpb.EdgeSet) error {
	if err := view.CheckEdges(objects); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	return nil
}

// describe adds the addresses that the services have in a View to the answer.
func (p *servicePlan) describe(view fsm.View) {
	for _, a := range p.resp.Applied {
		x, ok := view.Service(fsm.ServiceRef{Namespace: a.Namespace, Name: a.Name})
		if !ok || a.Kind != kindService {
			continue
		}
		if len(p.events) > 0 {
			a.ClusterIps = addrStrings(x.ClusterIPs)
		}
		a.LoadBalancerIps = addrStrings(x.LoadBalancerIPs)
		if why := pendingReason(x); why != "" {
			p.warn("service %s lacks an address: %s", x.Ref, why)
		}
	}
}

// pendingReason says why a service of type LoadBalancer lacks an address; "" if it does not.
func pendingReason(x *fsm.Service) string {
	switch {
	case x.Allocation != nil && x.Allocation.Reason != "":
		return x.Allocation.Message
	case x.Set.Type != eventpb.ServiceType_LOAD_BALANCER || len(x.LoadBalancerIPs) > 0:
		return ""
	case !edge.HasClass(x.Set, edge.ClassL2, edge.ClassBGP):
		return fmt.Sprintf("it waits for the load balancer of the class %q", x.Set.Annotations[edge.KeyClass])
	case !x.Balanced() || len(x.Set.Ports) == 0:
		return "pools serve only services that have a cluster IP and a port, and no other proxy"
	}
	return "no CiliumLoadBalancerIPPool exists; apply one, unless another load balancer gives the address"
}

// balancerAddresses says where the addresses that others must find come from, and which node answers for each.
func balancerAddresses(view fsm.View, x *fsm.Service) (out []*varvev1.BalancerAddress) {
	for _, a := range slices.Concat(x.LoadBalancerIPs, x.ExternalIPs) {
		pb := &varvev1.BalancerAddress{Address: a.String()}
		if given, ok := x.Pooled(a); ok {
			pb.Revision, pb.TimeUnixNs, pb.Adopted = uint64(given.Revision), given.TimeNS, given.Adopted
			if pool, ok := view.PoolOf(a); ok {
				pb.Pool = pool.Set.Ref.Name
			}
		}
		for _, other := range view.ServicesWithAddress(a) {
			if other.Ref != x.Ref {
				pb.SharedWith = append(pb.SharedWith, other.Ref.String())
			}
		}
		if row, ok := view.Announcer(a); ok {
			pb.Owner = &varvev1.AddressOwner{Node: row.Node, Previous: row.Previous, Reason: row.Reason, Revision: uint64(row.Revision), TimeUnixNs: row.TimeNS}
		}
		out = append(out, pb)
	}
	return out
}

func (s serviceService) ListEdge(ctx context.Context, req *connect.Request[varvev1.ListEdgeRequest]) (*connect.Response[varvev1.ListEdgeResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListEdgeResponse{Revision: uint64(c.view.Revision()), At: c.at}
	for _, kind := range edge.Kinds() {
		for o := range c.view.EdgeObjects(kind.Kind) {
			pb := &varvev1.EdgeObject{Name: o.String(), Set: o.Set, Revision: uint64(o.Revision)}
			if o.Set.Pool != nil {
				total, used := c.view.PoolUsage(o)
				pb.Total, pb.Used = total.String(), uint64(used)
			}
			resp.Objects = append(resp.Objects, pb)
		}
	}
	return connect.NewResponse(resp), nil
}

func (s serviceService) DeleteEdge(ctx context.Context, req *connect.Request[varvev1.DeleteEdgeRequest]) (*connect.Response[varvev1.DeleteServiceResponse], error) {
	ref := req.Msg.GetRef()
	if _, ok := s.Log.View().EdgeObject(ref.GetKind(), ref.GetName()); !ok && req.Msg.RequestId == "" {
		return nil, notFound("%s does not exist; `varve service edge list` shows what does%s", edge.Name(ref), nearEdgeObjects(s.Log.View(), ref))
	}
	results, err := s.appendAs(ctx, ActorFrom(ctx), &eventpb.Event{
		RequestId: req.Msg.RequestId, ExpectedRevision: req.Msg.ExpectedRevision,
		Payload: &eventpb.Event_EdgeDeleted{EdgeDeleted: &eventpb.EdgeDeleted{Ref: ref}},
	})
	if err != nil {
		return nil, err
	}
	revision := newestOf(results)
	if err := s.inForce(ctx, revision); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DeleteServiceResponse{Revision: uint64(revision)}), nil
}
