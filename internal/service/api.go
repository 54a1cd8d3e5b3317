package service

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in api*.go implements ServiceService: services, their exports, and the objects for load balancers.

// APIService implements ServiceService.
type APIService struct {
	Log         states.Source
	States      *states.Reader
	Writer      *changes.Writer
	Staged      *changes.StagedAppender
	Advertisers Advertisers
}

// Advertisers returns the nodes that announce an address of a service by BGP, and by node why others do not.
type Advertisers func(fsm.View, *fsm.Service, netip.Addr) (nodes []*fsm.Node, withheld map[string]string)

// Apply implements ServiceService.
func (s *APIService) Apply(
	ctx context.Context, req *connect.Request[varvev1.ApplyServicesRequest],
) (*connect.Response[varvev1.ApplyServicesResponse], error) {
	manifests, err := servicespec.Parse(req.Msg.Source, []byte(req.Msg.Manifest))
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	try, err := s.Writer.Begin(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.View
	for _, set := range manifests.Services {
		if err := CheckLimits(view, set); err != nil {
			return nil, connect.NewError(connect.CodeFailedPrecondition, err)
		}
	}
	p := NewPlan(view, manifests)
	var events []*eventpb.Event
	for _, payload := range p.Events {
		e, err := s.Writer.Event(ctx, payload)
		if err != nil {
			return nil, err
		}
		events = append(events, e)
	}
	if err := s.Staged.Identify(ctx, try, events, req.Msg); err != nil {
		return nil, err
	}
	if req.Msg.DryRun {
		return connect.NewResponse(p.Response), checkEdge(view, manifests.Edge)
	}
	if len(events) == 0 {
		p.Describe(view)
		return connect.NewResponse(p.Response), s.Writer.Enforced(ctx, view.Revision())
	}
	if len(events) > changes.MaxGroupEvents { // the log would reject only the last groups
		if err := checkEdge(view, manifests.Edge); err != nil {
			return nil, err
		}
	}
	results, err := s.Writer.AppendManifest(ctx, events)
	if err != nil {
		return nil, err
	}
	for i, r := range results {
		if a := p.Results[i]; a != nil {
			a.Revision = uint64(r.Revision)
		}
	}
	if err := s.Writer.Enforced(ctx, changes.NewestOf(results)); err != nil {
		return nil, err
	}
	view, err = s.Writer.ViewAfter(ctx, results[len(results)-1])
	if err != nil {
		return nil, err
	}
	p.Describe(view)
	return connect.NewResponse(p.Response), nil
}

// List implements ServiceService.
func (s *APIService) List(
	ctx context.Context, req *connect.Request[varvev1.ListServicesRequest],
) (*connect.Response[varvev1.ListServicesResponse], error) {
	c, err := s.States.WithBackends(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListServicesResponse{Revision: uint64(c.View.Revision()), At: c.At}
	for x := range c.View.Services() {
		if req.Msg.Namespace == "" || x.Ref.Namespace == req.Msg.Namespace {
			out := serviceProto(c.View, x)
			out.Backends = nil
			resp.Services = append(resp.Services, out)
		}
	}
	return connect.NewResponse(resp), nil
}

// Get implements ServiceService.
func (s *APIService) Get(
	ctx context.Context, req *connect.Request[varvev1.GetServiceRequest],
) (*connect.Response[varvev1.GetServiceResponse], error) {
	c, err := s.States.WithBackends(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	x, err := findService(c, req.Msg)
	if err != nil {
		return nil, err
	}
	pb := serviceProto(c.View, x)
	pb.Advertised = s.advertised(c.View, x)
	pb.Problems = problemsOf(c.View, pb)
	return connect.NewResponse(&varvev1.GetServiceResponse{Service: pb, Revision: uint64(c.View.Revision()), At: c.At}), nil
}

func findService(c *states.State, req *varvev1.GetServiceRequest) (*fsm.Service, error) {
	if req.Address == "" {
		ref := fsm.ServiceRef{Namespace: req.Ref.GetNamespace(), Name: req.Ref.GetName()}
		if x, ok := c.View.Service(ref); ok {
			return x, nil
		}
		return nil, apierr.NotFound("service %s does not exist%s; `varve service list` shows what does%s",
			ref, c.AtSuffix(), apierr.ServiceHint(c.View, ref))
	}
	a, err := netip.ParseAddr(req.Address)
	if err != nil {
		return nil, apierr.Invalid("address: %q: give the address of a service, without a port", req.Address)
	}
	for x := range c.View.Services() {
		if slices.Contains(slices.Concat(x.ClusterIPs, x.ExternalIPs, x.LoadBalancerIPs), a) {
			return x, nil
		}
	}
	return nil, apierr.NotFound("no service has the address %s%s", a, c.AtSuffix())
}

// Delete implements ServiceService.
func (s *APIService) Delete(
	ctx context.Context, req *connect.Request[varvev1.DeleteServiceRequest],
) (*connect.Response[varvev1.DeleteServiceResponse], error) {
	ref := fsm.ServiceRef{Namespace: req.Msg.Ref.GetNamespace(), Name: req.Msg.Ref.GetName()}
	try, err := s.Writer.Begin(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.View
	var absent error
	if _, ok := view.Service(ref); !ok {
		absent = apierr.NotFound("service %s does not exist; `varve service list` shows what does%s", ref, apierr.ServiceHint(view, ref))
	}
	payloads := []*eventpb.Event{{
		ExpectedRevision: req.Msg.ExpectedRevision,
		Payload:          &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: req.Msg.Ref}},
	}}
	for l := range view.BackendListsOf(ref) {
		if !l.Ref.Selected() && l.Cluster() == "" {
			payloads = append(payloads, &eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{
				BackendsDeleted: &eventpb.BackendsDeleted{Ref: &eventpb.BackendsRef{Namespace: l.Ref.Namespace, Name: l.Ref.Name}},
			}})
		}
	}
	revision, err := s.Writer.Delete(ctx, try, absent, payloads...)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DeleteServiceResponse{Revision: uint64(revision)}), nil
}

func serviceProto(view fsm.View, x *fsm.Service) *varvev1.Service {
	out := &varvev1.Service{
		Set:             x.Set,
		CreatedRevision: uint64(x.Created),
		Revision:        uint64(x.Revision),
		Limited:         vip.LimitsIf(view.Corrected(fsm.CorrectionServiceLimits), x.Set).Any(),
	}
	for _, b := range slices.Concat(x.Set.GetClusterIps(), x.Set.GetExternalIps(), x.Set.GetLoadBalancerIps()) {
		if a, ok := netip.AddrFromSlice(b); ok {
			out.Addresses = append(out.Addresses, a.String())
		}
	}
	out.LoadBalancer, out.Pending = balancerAddresses(view, x), PendingReason(x)
	// A workload is one backend, also if it has an address of each family.
	type workload struct{ cluster, name string }
	usable := map[workload]bool{}
	for l, b := range view.BackendsOf(x.Ref) {
		if b.Usable() {
			usable[workload{l.Cluster(), cmp.Or(b.Name, b.Addr.String())}] = true
		}
		pb := &varvev1.ServiceBackend{
			Address: b.Addr.String(), State: backendState(l, b), Name: b.Name, Node: b.Node, Zone: b.Zone,
			List: l.Ref.Name, Revision: uint64(b.Revision), FailedBy: b.FailedBy, AlsoOn: b.AlsoOn,
		}
		if l.Ref.Selected() {
			pb.List = "selector"
		}
		for _, p := range l.PortsOf(b) {
			text := fmt.Sprintf("%d/%s", p.Port, servicespec.ProtocolName(uint32(p.Protocol)))
			if p.Name != "" {
				text += "=" + p.Name
			}
			pb.Ports = append(pb.Ports, text)
		}
		out.Backends = append(out.Backends, pb)
	}
	out.Usable = uint32(len(usable))
	return out
}

// backendState returns a word for whether a backend gets new connections.
func backendState(l *fsm.BackendList, b *fsm.Backend) string {
	switch {
	case b.Usable():
		return "usable"
	case l.Ref.Selected() && !b.Ready:
		return "no interface"
	case b.Dead:
		return "dead"
	case b.FailedBy != "":
		return "failing"
	case b.Draining():
		return "draining"
	case b.Terminating:
		return "ending"
	}
	return "not ready"
}
