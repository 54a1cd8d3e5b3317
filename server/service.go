package server

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/internal/view/targetport"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/service"
)

type serviceService struct{ *Server }

func (s serviceService) Apply(ctx context.Context, req *connect.Request[varvev1.ApplyServicesRequest]) (*connect.Response[varvev1.ApplyServicesResponse], error) {
	manifests, err := service.Parse(req.Msg.Source, []byte(req.Msg.Manifest))
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	try, err := s.attempt(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.view
	if err := checkLimits(view, manifests.Services); err != nil {
		return nil, err
	}
	p := servicePlan{view: view, resp: &varvev1.ApplyServicesResponse{Warnings: manifests.Warnings}}
	p.servicesAndEdge(manifests.Services, manifests.Edge)
	for _, list := range manifests.Lists {
		p.list(list)
	}
	var events []*eventpb.Event
	for _, payload := range p.events {
		e, err := s.event(ctx, payload)
		if err != nil {
			return nil, err
		}
		events = append(events, e)
	}
	if err := try.number(events); err != nil {
		return nil, err
	}
	if req.Msg.DryRun {
		return connect.NewResponse(p.resp), checkEdge(view, manifests.Edge)
	}
	if len(events) == 0 {
		p.describe(view)
		return connect.NewResponse(p.resp), s.inForce(ctx, view.Revision())
	}
	results, err := s.appendManifest(ctx, events)
	if err != nil {
		return nil, err
	}
	for i, r := range results {
		if a := p.results[i]; a != nil {
			a.Revision = uint64(r.Revision)
		}
	}
	if err := s.inForce(ctx, newestOf(results)); err != nil {
		return nil, err
	}
	if view, err = s.viewAfter(ctx, results[len(results)-1]); err != nil {
		return nil, err
	}
	p.describe(view)
	return connect.NewResponse(p.resp), nil
}

// Kinds of objects in a manifest of services.
const (
	kindService  = "service"
	kindBackends = "backends"
)

// servicePlan has the events that Apply will append.
type servicePlan struct {
	view    fsm.View
	events  []*eventpb.Event
	results []*varvev1.AppliedService // the result for each event; nil if it has none
	resp    *varvev1.ApplyServicesResponse
}

func (p *servicePlan) add(kind, namespace, name string, old log.Revision) *varvev1.AppliedService {
	a := &varvev1.AppliedService{Kind: kind, Namespace: namespace, Name: name, Action: varvev1.AppliedService_CREATED, Revision: uint64(old)}
	if old != 0 {
		a.Action = varvev1.AppliedService_CONFIGURED
	}
	p.resp.Applied = append(p.resp.Applied, a)
	return a
}

func (p *servicePlan) append(a *varvev1.AppliedService, e *eventpb.Event) {
	p.events, p.results = append(p.events, e), append(p.results, a)
}

func (p *servicePlan) warn(format string, args ...any) {
	p.resp.Warnings = append(p.resp.Warnings, fmt.Sprintf(format, args...))
}

func (p *servicePlan) service(set *eventpb.ServiceSet) {
	ref := fsm.ServiceRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name}
	var revision log.Revision
	if old, ok := p.view.Service(ref); ok {
		revision = old.Revision
	}
	a := p.add(kindService, ref.Namespace, ref.Name, revision)
	for other := range p.view.Services() {
		if other.Ref == ref {
			continue
		}
		for _, raw := range set.ClusterIps {
			if ip, _ := netip.AddrFromSlice(raw); slices.Contains(other.ClusterIPs, ip) {
				p.warn("service %s: service %s already has the cluster IP %s; choose another one, or leave it out", ref, other.Ref, ip)
			}
		}
	}
	p.checkTargetPorts(ref, set)
	if p.view.SameService(set) {
		a.Action = varvev1.AppliedService_UNCHANGED
		return
	}
	p.append(a, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
}

// checkTargetPorts warns of target ports that the selected endpoints do not declare.
func (p *servicePlan) checkTargetPorts(ref fsm.ServiceRef, set *eventpb.ServiceSet) {
	if len(set.Selector) == 0 || set.Headless {
		return
	}
	var backends []*fsm.Endpoint
	for e := range p.view.EndpointsIn(ref.Namespace) {
		selected := true
		for key, want := range set.Selector {
			value, ok := e.Labels[key]
			selected = selected && ok && value == want
		}
		if selected {
			backends = append(backends, e)
		}
	}
	for _, port := range set.Ports {
		if warning := targetport.Warning(ref, port, backends); warning != "" {
			p.warn("%s", warning)
		}
	}
}

func (p *servicePlan) list(whole *eventpb.BackendsChanged) {
	ref := fsm.BackendsRef{Namespace: whole.Ref.Namespace, Name: whole.Ref.Name}
	var revision log.Revision
	old, known := p.view.BackendList(ref)
	if known {
		revision = old.Revision
	}
	a := p.add(kindBackends, ref.Namespace, ref.Name, revision)
	if known && old.Service != whole.Service {
		p.append(nil, &eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{Ref: whole.Ref}}})
	}
	if diff := p.view.BackendsDiff(whole); diff != nil {
		p.append(a, &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: diff}})
	} else {
		a.Action = varvev1.AppliedService_UNCHANGED
	}
}

func (s serviceService) List(ctx context.Context, req *connect.Request[varvev1.ListServicesRequest]) (*connect.Response[varvev1.ListServicesResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListServicesResponse{Revision: uint64(c.view.Revision()), At: c.at}
	for x := range c.view.Services() {
		if req.Msg.Namespace == "" || x.Ref.Namespace == req.Msg.Namespace {
			out := serviceProto(c.view, x)
			out.Backends = nil
			resp.Services = append(resp.Services, out)
		}
	}
	return connect.NewResponse(resp), nil
}

func (s serviceService) Get(ctx context.Context, req *connect.Request[varvev1.GetServiceRequest]) (*connect.Response[varvev1.GetServiceResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	x, err := findService(c, req.Msg)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.GetServiceResponse{Service: serviceProto(c.view, x), Revision: uint64(c.view.Revision()), At: c.at}), nil
}

func findService(c *viewAt, req *varvev1.GetServiceRequest) (*fsm.Service, error) {
	if req.Address == "" {
		ref := fsm.ServiceRef{Namespace: req.Ref.GetNamespace(), Name: req.Ref.GetName()}
		if x, ok := c.view.Service(ref); ok {
			return x, nil
		}
		return nil, notFound("service %s does not exist%s; `varve service list` shows what does%s", ref, c.atSuffix(), nearServices(c.view, ref))
	}
	a, err := netip.ParseAddr(req.Address)
	if err != nil {
		return nil, invalid("address: %q: give the address of a service, without a port", req.Address)
	}
	for x := range c.view.Services() {
		if slices.Contains(slices.Concat(x.ClusterIPs, x.ExternalIPs, x.LoadBalancerIPs), a) {
			return x, nil
		}
	}
	return nil, notFound("no service has the address %s%s", a, c.atSuffix())
}

func (s serviceService) Delete(ctx context.Context, req *connect.Request[varvev1.DeleteServiceRequest]) (*connect.Response[varvev1.DeleteServiceResponse], error) {
	ref := fsm.ServiceRef{Namespace: req.Msg.Ref.GetNamespace(), Name: req.Msg.Ref.GetName()}
	try, err := s.attempt(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.view
	if _, ok := view.Service(ref); !ok && req.Msg.RequestId == "" {
		return nil, notFound("service %s does not exist; `varve service list` shows what does%s", ref, nearServices(view, ref))
	}
	payloads := []*eventpb.Event{{ExpectedRevision: req.Msg.ExpectedRevision, Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: req.Msg.Ref}}}}
	for l := range view.BackendListsOf(ref) {
		if !l.Ref.Selected() && l.Cluster() == "" {
			payloads = append(payloads, &eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{
				BackendsDeleted: &eventpb.BackendsDeleted{Ref: &eventpb.BackendsRef{Namespace: l.Ref.Namespace, Name: l.Ref.Name}},
			}})
		}
	}
	if err := try.number(payloads); err != nil {
		return nil, err
	}
	results, err := s.appendAs(ctx, ActorFrom(ctx), payloads...)
	if err != nil {
		return nil, err
	}
	revision := newestOf(results)
	if err := s.inForce(ctx, revision); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DeleteServiceResponse{Revision: uint64(revision)}), nil
}

// checkLimits refuses services that the nodes would serve more widely than they say.
func checkLimits(view fsm.View, services []*eventpb.ServiceSet) error {
	for _, set := range services {
		if !view.Corrected(fsm.CorrectionServiceLimits) && (edge.LimitsOf(set).Any() || len(set.SourceRanges) > 0 && len(set.ExternalIps) > 0) {
			return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("service %s/%s: its annotations, or source ranges for external IPs, need the correction %s; "+
				"upgrade all nodes first, and see `varve cluster corrections`", set.Ref.Namespace, set.Ref.Name, fsm.CorrectionServiceLimits))
		}
	}
	return nil
}

func serviceProto(view fsm.View, x *fsm.Service) *varvev1.Service {
	out := &varvev1.Service{Set: x.Set, CreatedRevision: uint64(x.Created), Revision: uint64(x.Revision), Limited: edge.LimitsIf(view.Corrected(fsm.CorrectionServiceLimits), x.Set).Any()}
	for _, b := range slices.Concat(x.Set.GetClusterIps(), x.Set.GetExternalIps(), x.Set.GetLoadBalancerIps()) {
		if a, ok := netip.AddrFromSlice(b); ok {
			out.Addresses = append(out.Addresses, a.String())
		}
	}
	out.LoadBalancer, out.Pending = balancerAddresses(view, x), pendingReason(x)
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
			text := fmt.Sprintf("%d/%s", p.Port, service.ProtocolName(uint32(p.Protocol)))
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

func addrStrings(addrs []netip.Addr) []string {
	out := make([]string, len(addrs))
	for i, a := range addrs {
		out[i] = a.String()
	}
	return out
}

// backendState returns a word for whether a backend gets new connections.
func backendState(l *fsm.BackendList, b *fsm.Backend) string {
	switch {
	case b.Usable():
		return "usable"
	case l.Ref.Selected() && !b.Ready:
		return "no interface"
	case b.FailedBy != "":
		return "failing"
	case b.Draining():
		return "draining"
	case b.Terminating:
		return "ending"
	}
	return "not ready"
}
