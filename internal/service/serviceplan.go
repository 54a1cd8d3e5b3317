package service

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// This file computes the events that apply a manifest of services.

// Kinds of objects in a manifest of services.
const (
	kindService  = "service"
	kindBackends = "backends"
)

// Plan has the events that make a state equal to manifests.
type Plan struct {
	view     fsm.View
	Events   []*eventpb.Event
	Results  []*varvev1.AppliedService // the result for each event; nil if it has none
	Response *varvev1.ApplyServicesResponse
}

// NewPlan plans the manifests for a state.
func NewPlan(view fsm.View, m servicespec.Manifests) *Plan {
	p := &Plan{view: view, Response: &varvev1.ApplyServicesResponse{Warnings: m.Warnings}}
	p.servicesAndEdge(m.Services, m.Edge)
	for _, list := range m.Lists {
		p.list(list)
	}
	return p
}

func (p *Plan) add(kind, namespace, name string, old log.Revision) *varvev1.AppliedService {
	a := &varvev1.AppliedService{Kind: kind, Namespace: namespace, Name: name, Action: varvev1.AppliedService_CREATED, Revision: uint64(old)}
	if old != 0 {
		a.Action = varvev1.AppliedService_CONFIGURED
	}
	p.Response.Applied = append(p.Response.Applied, a)
	return a
}

func (p *Plan) append(a *varvev1.AppliedService, e *eventpb.Event) {
	p.Events, p.Results = append(p.Events, e), append(p.Results, a)
}

func (p *Plan) warn(format string, args ...any) {
	p.Response.Warnings = append(p.Response.Warnings, fmt.Sprintf(format, args...))
}

func (p *Plan) service(set *eventpb.ServiceSet) {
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
	p.Response.Warnings = append(p.Response.Warnings, TargetPortWarnings(p.view, set)...)
	if p.view.SameService(set) {
		a.Action = varvev1.AppliedService_UNCHANGED
		return
	}
	p.append(a, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
}

// CheckLimits refuses a service that the nodes would serve more widely than it says.
func CheckLimits(view fsm.View, set *eventpb.ServiceSet) error {
	limitsExternalIPs := len(set.SourceRanges) > 0 && len(set.ExternalIps) > 0
	if !view.Corrected(fsm.CorrectionServiceLimits) && (vip.LimitsOf(set).Any() || limitsExternalIPs) {
		return fmt.Errorf("service %s/%s: its annotations, or source ranges for external IPs, need the correction %s; "+
			"upgrade all nodes first, and see `varve cluster corrections`", set.Ref.Namespace, set.Ref.Name, fsm.CorrectionServiceLimits)
	}
	return nil
}

// TargetPortWarnings names the target ports that the selected endpoints do not declare.
func TargetPortWarnings(view fsm.View, set *eventpb.ServiceSet) (warnings []string) {
	if len(set.Selector) == 0 || set.Headless {
		return nil
	}
	ref := fsm.ServiceRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name}
	var backends []*fsm.Endpoint
	for e := range view.EndpointsIn(ref.Namespace) {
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
		if warning := verdict.TargetPortWarning(ref, port, backends); warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

func (p *Plan) list(whole *eventpb.BackendsChanged) {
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

func addrStrings(addrs []netip.Addr) []string {
	out := make([]string, len(addrs))
	for i, a := range addrs {
		out[i] = a.String()
	}
	return out
}

// servicesAndEdge plans a manifest in an order in which no service loses an address, and no pool overlaps one that
// is about to shrink: services that have or ask for addresses, objects that exist, new objects, other services.
func (p *Plan) servicesAndEdge(services []*eventpb.ServiceSet, objects []*eventpb.EdgeSet) {
	var later []*eventpb.ServiceSet
	for _, set := range services {
		if wanted, _ := vip.Wanted(set); len(objects) > 0 && len(wanted)+len(set.LoadBalancerIps) == 0 { // the log reports the error
			later = append(later, set)
		} else {
			p.service(set)
		}
	}
	stored := func(set *eventpb.EdgeSet) (*fsm.VIPConfig, bool) {
		return p.view.VIPConfig(set.Ref.Kind, set.Ref.Name)
	}
	for _, set := range vip.ExistingFirst(objects, func(set *eventpb.EdgeSet) bool { _, ok := stored(set); return ok }) {
		old, _ := stored(set)
		p.edgeObject(set, cmp.Or(old, new(fsm.VIPConfig)))
	}
	for _, set := range later {
		p.service(set)
	}
}

func (p *Plan) edgeObject(set *eventpb.EdgeSet, old *fsm.VIPConfig) {
	a := p.add(log.EdgeKindName(set.Ref.Kind), "", set.Ref.Name, old.Revision)
	for _, w := range vip.Doubts(set) {
		p.warn("%s: %s", vip.Name(set.Ref), w)
	}
	if old.Set.GetFromKubernetes() {
		p.warn("%s comes from Kubernetes, which will set it back; change it there", old)
	}
	if p.view.SameVIPConfig(set) {
		a.Action = varvev1.AppliedService_UNCHANGED
		return
	}
	p.append(a, &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
}

// Describe adds the addresses that the services have in a View to the answer.
func (p *Plan) Describe(view fsm.View) {
	for _, a := range p.Response.Applied {
		x, ok := view.Service(fsm.ServiceRef{Namespace: a.Namespace, Name: a.Name})
		if !ok || a.Kind != kindService {
			continue
		}
		if len(p.Events) > 0 {
			a.ClusterIps = addrStrings(x.ClusterIPs)
		}
		a.LoadBalancerIps = addrStrings(x.LoadBalancerIPs)
		if why := PendingReason(x); why != "" {
			p.warn("service %s lacks an address: %s", x.Ref, why)
		}
	}
}

// PendingReason says why a service of type LoadBalancer lacks an address; "" if it does not.
func PendingReason(x *fsm.Service) string {
	switch {
	case x.Allocation != nil && x.Allocation.Reason != "":
		return x.Allocation.Message
	case x.Set.Type != eventpb.ServiceType_LOAD_BALANCER || len(x.LoadBalancerIPs) > 0:
		return ""
	case !vip.HasClass(x.Set, vip.ClassL2, vip.ClassBGP):
		return fmt.Sprintf("it waits for the load balancer of the class %q", x.Set.Annotations[vip.KeyClass])
	case !x.Balanced() || len(x.Set.Ports) == 0:
		return "pools serve only services that have a cluster IP and a port, and no other proxy"
	}
	return "no CiliumLoadBalancerIPPool exists; apply one, unless another load balancer gives the address"
}
