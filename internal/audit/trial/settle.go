package trial

import (
	"errors"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// Settled returns the state after others have reacted to it: Kubernetes has selected the backends of some services,
// nodes have checked them, and the leader has chosen who announces their addresses. parties stay in any case.
// supposed says that Kubernetes' backends were computed here.
func (s *State) Settled(services map[fsm.ServiceRef]bool, parties []fsm.EndpointRef) (_ fsm.View, supposed bool, err error) {
	view := s.View()
	var all []*fsm.Service
	var objects []*eventpb.Object
	var unready []fsm.EndpointRef
	for x := range view.Services() {
		if !services[x.Ref] {
			continue
		}
		all = append(all, x)
		if !s.outdated(view, x) {
			continue
		}
		objects = append(objects, selecting(view, x)...)
		for _, b := range s.start.BackendsOf(x.Ref) {
			notReady := !b.Ready && !b.Terminating
			if e, ok := view.EndpointAt(b.Addr); ok && notReady && !slices.Contains(parties, e.Ref) {
				unready = append(unready, e.Ref)
			}
		}
	}
	if len(all) == 0 {
		return view, false, nil
	}
	next := New(view, unready...)
	err = next.restore(objects)
	for _, x := range all {
		if err == nil {
			err = errors.Join(next.check(s.start, x), next.announce(s.start, x))
		}
	}
	return next.View(), len(objects) > 0, err
}

// FollowsSelector reports whether Kubernetes writes the EndpointSlices of a service.
func FollowsSelector(x *fsm.Service) bool {
	return vip.FromKubernetes(x.Set) && len(x.Set.Selector) > 0
}

// outdated reports whether Kubernetes would list other pods or ports for a service.
func (s *State) outdated(view fsm.View, x *fsm.Service) bool {
	if !FollowsSelector(x) {
		return false
	}
	samePort := func(a, b *eventpb.ServicePort) bool { return proto.Equal(a, b) }
	old, existed := s.start.Service(x.Ref)
	if !existed || !maps.Equal(old.Set.Selector, x.Set.Selector) || !slices.EqualFunc(old.Set.Ports, x.Set.Ports, samePort) {
		return true
	}
	for e := range view.EndpointsIn(x.Ref.Namespace) {
		was, ok := s.start.Endpoint(e.Ref)
		selected := ok && selector.HasAll(e.Labels, x.Set.Selector)
		if selected && (!selector.HasAll(was.Labels, x.Set.Selector) || !slices.Equal(was.NamedPorts, e.NamedPorts)) {
			return true
		}
	}
	for _, b := range view.BackendsOf(x.Ref) {
		_, had := s.start.EndpointAt(b.Addr)
		e, ok := view.EndpointAt(b.Addr)
		unselected := ok && !selector.HasAll(e.Labels, x.Set.Selector)
		gone := had && !ok
		if unselected || gone {
			return true
		}
	}
	return slices.ContainsFunc(x.Set.Ports, func(p *eventpb.ServicePort) bool { return lacksPort(view, x, p) })
}

// lacksPort reports whether a backend of a service is listed without the number of a target port.
func lacksPort(view fsm.View, x *fsm.Service, p *eventpb.ServicePort) bool {
	for l, b := range view.BackendsOf(x.Ref) {
		if p.TargetPort != 0 && !slices.ContainsFunc(l.PortsOf(b), func(has fsm.BackendPort) bool {
			return has.Name == p.Name && uint32(has.Port) == p.TargetPort
		}) {
			return true
		}
	}
	return false
}

// selecting returns the objects with which a service selects its backends by itself.
func selecting(view fsm.View, x *fsm.Service) (objects []*eventpb.Object) {
	for l := range view.BackendListsOf(x.Ref) {
		if o := restore.ObjectOf(view, "backends/"+fsm.EndpointRef(l.Ref).String()); o != nil {
			objects = append(objects, &eventpb.Object{Kind: o.Kind, Stream: o.Stream})
		}
	}
	o := proto.CloneOf(restore.ObjectOf(view, "service/"+x.Ref.String()))
	o.GetService().Set.SelectEndpoints = true
	return append(objects, o)
}

// check lets the health checks fail whose probes policy denies, and lets those pass whose probes were denied or
// different at the start.
func (s *State) check(start fsm.View, x *fsm.Service) error {
	if x.Set.HealthCheck == nil {
		return nil
	}
	view := s.View()
	old, existed := start.Service(x.Ref)
	differs := existed && !proto.Equal(old.Set.HealthCheck, x.Set.HealthCheck)
	for _, b := range view.BackendsOf(x.Ref) {
		p := verdict.Probe{Service: x.Ref, Backend: b.Addr, Node: b.FailedBy}
		if e, ok := view.EndpointAt(b.Addr); ok && p.Node == "" {
			p.Node = e.Node
		}
		report := &eventpb.BackendsChecked{Node: p.Node, Service: x.Set.Ref}
		switch {
		case blocks(view, p):
			report.Failed = [][]byte{b.Addr.AsSlice()}
		case b.FailedBy != "" && (differs || blocks(start, p)):
			report.Recovered = [][]byte{b.Addr.AsSlice()}
		default:
			continue
		}
		err := s.fold(eventpb.Role_ROLE_NODE, p.Node, &eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: report}})
		if err != nil {
			return err
		}
	}
	return nil
}

// blocks reports whether there is such a probe, and policy denies it.
func blocks(view fsm.View, p verdict.Probe) bool {
	q, checked, err := p.Question(view) // the state lacks a party of the probe
	if err != nil || !checked {
		return false
	}
	a, err := verdict.Reach(view, verdict.Projected(view), q)
	return err == nil && !a.Allowed()
}

// announce gives each address of a service an owner that an L2 policy selects, if there is one.
func (s *State) announce(start fsm.View, x *fsm.Service) error {
	view := s.View()
	moved := new(eventpb.AddressesMoved)
	for _, addr := range slices.Concat(x.LoadBalancerIPs, x.ExternalIPs) {
		if node := newOwner(view, start, x, addr); node != "" {
			moved.Moves = append(moved.Moves, &eventpb.AddressMove{Addresses: [][]byte{addr.AsSlice()}, Node: node})
		}
	}
	if len(moved.Moves) == 0 {
		return nil
	}
	return s.fold(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_AddressesMoved{AddressesMoved: moved}})
}

// newOwner returns a node that can serve an address; "" if there is none, or if the owner can stay.
func newOwner(view, start fsm.View, x *fsm.Service, addr netip.Addr) (found string) {
	owner, owned := view.Announcer(addr)
	for n := range view.Nodes() {
		if !fsm.SelectsNode(nil, n) || projections.L2InterfacesOf(view, n, addr).ID == 0 {
			continue
		}
		if !serves(view, x.Ref, n) {
			continue
		}
		if owned && owner.Node == n.Name {
			return ""
		}
		// If the leader has passed over a node, it knows more than the log does.
		passedOver := projections.L2InterfacesOf(start, n, addr).ID == projections.L2InterfacesOf(view, n, addr).ID && serves(start, x.Ref, n)
		if found == "" && !passedOver {
			found = n.Name
		}
	}
	return found
}

// serves reports whether a node has a backend for clients outside.
func serves(view fsm.View, ref fsm.ServiceRef, n *fsm.Node) bool {
	x, exists := view.Service(ref)
	for _, b := range view.BackendsOf(ref) {
		if exists && b.Usable() && (!x.Set.ExternalLocal || b.IsOn(n.Name)) {
			return true
		}
	}
	return false
}
