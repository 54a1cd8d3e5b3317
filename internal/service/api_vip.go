package service

import (
	"context"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/log/eventpb"
)

// checkEdge returns the error with which the log would refuse the objects of a manifest.
func checkEdge(view fsm.View, objects []*eventpb.EdgeSet) error {
	if err := view.CheckVIPConfigs(objects); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	return nil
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
			pb.Owner = &varvev1.AddressOwner{
				Node:       row.Node,
				Previous:   row.Previous,
				Reason:     row.Reason,
				Revision:   uint64(row.Revision),
				TimeUnixNs: row.TimeNS,
			}
		}
		out = append(out, pb)
	}
	return out
}

// advertised says which nodes announce the addresses of a service by BGP.
func (s *APIService) advertised(view fsm.View, x *fsm.Service) (out []*varvev1.AdvertisedAddress) {
	for _, a := range slices.Concat(x.LoadBalancerIPs, x.ExternalIPs, x.ClusterIPs) {
		nodes, withheld := s.Advertisers(view, x, a)
		if len(nodes)+len(withheld) == 0 {
			continue
		}
		pb := &varvev1.AdvertisedAddress{Address: a.String(), Withheld: withheld}
		for _, n := range nodes {
			pb.Nodes = append(pb.Nodes, n.Name)
		}
		out = append(out, pb)
	}
	return out
}

// problemsOf says what is wrong with the nodes that announce the addresses of a service, since no better ones can.
func problemsOf(view fsm.View, pb *varvev1.Service) (problems []string) {
	check := func(address, node string) {
		n, ok := view.Node(node)
		if !ok {
			return
		}
		a, _ := netip.ParseAddr(address) // it was written from one
		if v := fitness.At(view, a).Evaluate(n); v.Flaws >= fitness.Terminating {
			problems = append(problems, v.Reason())
		}
		if wrong := view.Condition(node).Wrong; wrong != "" {
			problems = append(problems, "node "+node+" does not follow the log, and "+wrong)
		}
	}
	for _, x := range pb.LoadBalancer {
		check(x.Address, x.Owner.GetNode())
	}
	for _, x := range pb.Advertised {
		for _, node := range x.Nodes {
			check(x.Address, node)
		}
	}
	slices.Sort(problems)
	return slices.Compact(problems)
}

// ListEdge implements ServiceService.
func (s *APIService) ListEdge(
	ctx context.Context, req *connect.Request[varvev1.ListEdgeRequest],
) (*connect.Response[varvev1.ListEdgeResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListEdgeResponse{Revision: uint64(c.View.Revision()), At: c.At}
	for _, kind := range vip.Kinds() {
		for o := range c.View.VIPConfigs(kind.Kind) {
			pb := &varvev1.EdgeObject{Name: o.String(), Set: o.Set, Revision: uint64(o.Revision)}
			if o.Set.Pool != nil {
				total, used := c.View.PoolUsage(o)
				pb.Total, pb.Used = total.String(), uint64(used)
			}
			resp.Objects = append(resp.Objects, pb)
		}
	}
	return connect.NewResponse(resp), nil
}

// DeleteEdge implements ServiceService.
func (s *APIService) DeleteEdge(
	ctx context.Context, req *connect.Request[varvev1.DeleteEdgeRequest],
) (*connect.Response[varvev1.DeleteServiceResponse], error) {
	ref := req.Msg.GetRef()
	try, err := s.Writer.Begin(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	var absent error
	if _, ok := try.View.VIPConfig(ref.GetKind(), ref.GetName()); !ok {
		absent = apierr.NotFound("%s does not exist; `varve service edge list` shows what does%s",
			vip.Name(ref), apierr.VIPConfigs(try.View, ref))
	}
	revision, err := s.Writer.Delete(ctx, try, absent, &eventpb.Event{
		ExpectedRevision: req.Msg.ExpectedRevision,
		Payload:          &eventpb.Event_EdgeDeleted{EdgeDeleted: &eventpb.EdgeDeleted{Ref: ref}},
	})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DeleteServiceResponse{Revision: uint64(revision)}), nil
}
