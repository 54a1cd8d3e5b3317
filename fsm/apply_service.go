package fsm

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// serviceSet stores a service, and replaces one of the same name. If the service asks for
// addresses or ports from the pools, it gets them here.
func (s *State) serviceSet(c *change, set *eventpb.ServiceSet) error {
	x, err := serviceRow(set, s.labelLimit())
	if err != nil {
		return err
	}
	if err := s.checkPeerAddresses(&x); err != nil {
		return fmt.Errorf("service %s: %w", x.Ref, err)
	}
	if err := s.foreignAddress(&x); err != nil {
		return fmt.Errorf("service %s: %w", x.Ref, err)
	}
	key := x.Ref.key()
	old, known := lookup(s.services, key)
	if !known {
		old = &Service{Created: c.rev, Set: &eventpb.ServiceSet{}}
	}
	pools := s.pools()
	pools.count(old, -1)
	if err := s.allocateFromPools(&x, old); err != nil {
		pools.count(old, 1)
		return fmt.Errorf("service %s: %w", x.Ref, err)
	}
	pools.count(&x, 1)
	x.Created, x.Revision = old.Created, c.rev
	if set.HealthCheck == nil && old.Set.HealthCheck != nil {
		s.forgetFailures(c, x.Ref, nil)
	}
	labels := old.Set.Labels
	hadAddresses := len(old.LoadBalancerIPs)+len(old.ExternalIPs) > 0
	s.allocateForEvent(c, &x, old)
	s.putService(x)
	if hadAddresses || vip.SharingKey(set) != "" {
		s.allocateWaiting(c)
	}
	s.selectAll(c, &x)
	s.forgetUnchecked(c, x.Ref)
	s.resolveAgain(isPeerOf(x.Ref, labels, set.Labels))
	s.resolveAPIServer(x.Ref)
	return nil
}

// checkPeerAddresses refuses a service at an address and port where other nodes reach a node of the
// cluster. It would cut that node off.
func (s *State) checkPeerAddresses(x *Service) error {
	for _, f := range x.frontends() {
		if f.Kind != FrontendExternal && f.Kind != FrontendLoadBalancer || f.Protocol != policy.ProtoTCP {
			continue
		}
		for m := range s.machinesAt(f.Addr) {
			n := m.node
			if slices.Contains(n.Addresses, f.Addr) && strings.HasSuffix(n.PeerAddress, ":"+strconv.Itoa(int(f.Port))) && !s.keptFrom(n, f.Addr) {
				return fmt.Errorf("ports: node %s uses %s, port %d, for its connections with other nodes; choose another port for the service", n.Name, f.Addr, f.Port)
			}
		}
	}
	return nil
}

func (s *State) serviceDeleted(c *change, p *eventpb.ServiceDeleted) error {
	ref := ServiceRef{p.GetRef().GetNamespace(), p.GetRef().GetName()}
	x, ok := lookup(s.services, ref.key())
	if !ok {
		return fmt.Errorf("service %.300s: does not exist", ref)
	}
	labels := x.Set.Labels
	s.pools().count(x, -1)
	tree(s.selectorServices).Delete(ref.key())
	tree(s.nodeServices).Delete(ref.key())
	s.setClaims(x, false)
	s.noteService(ref)
	s.noteBackendsOf(ref)
	remove(s, s.services, &s.write.service, ref.key())
	tree(s.waiting).Delete(ref.key())
	if exposed := slices.Concat(x.LoadBalancerIPs, x.ExternalIPs); len(exposed) > 0 {
		s.forgetAnnouncers(exposed)
		s.allocateWaiting(c)
	}
	s.removeList(selectedList(ref))
	s.forgetUnchecked(c, ref)
	s.resolveAgain(isPeerOf(ref, labels))
	s.resolveAPIServer(ref)
	return nil
}

func (s *State) putService(x Service) {
	s.noteService(x.Ref)
	balanced, local, global, affinity, forwarding := false, false, false, "", ""
	var exposed []netip.Addr
	if old, ok := lookup(s.services, x.Ref.key()); ok {
		exposed = slices.Concat(old.LoadBalancerIPs, old.ExternalIPs)
		balanced, local, global, affinity = old.Balanced(), old.Local(), old.Global(), old.ClusterAffinity()
		forwarding = old.Set.Annotations[vip.AnnotationForwardingMode]
		s.setClaims(old, false)
	}
	s.setClaims(&x, true)
	if balanced != x.Balanced() || local != x.Local() || global != x.Global() || affinity != x.ClusterAffinity() ||
		forwarding != x.Set.Annotations[vip.AnnotationForwardingMode] {
		s.noteBackendsOf(x.Ref)
	}
	setMember(s.selectorServices, x.Ref.key(), x.selects())
	setMember(s.nodeServices, x.Ref.key(), x.dependsOnNodes())
	setMember(s.waiting, x.Ref.key(), x.Allocation != nil && x.Allocation.Reason != "")
	put(s, s.services, &s.write.service, x.Ref.key(), x)
	s.forgetAnnouncers(exposed)
}

// forgetFailures marks backends of a service as good, because nobody checks them any more.
// It leaves those that the health check of x asks; x may be nil.
func (s *State) forgetFailures(c *change, ref ServiceRef, x *Service) {
	var failed []*Backend
	for l := range s.listsOfService(ref) {
		for b := range s.backendsIn(l.Ref.key()) {
			if b.FailedBy != "" && (x == nil || x.CheckPort(l, b) == 0) {
				failed = append(failed, b)
			}
		}
	}
	hinted := s.hinted(ref)
	for _, b := range failed {
		s.setFailed(c, b, "")
	}
	if len(failed) > 0 {
		s.updateAfterBackends(ref, hinted)
	}
}

// selectAll builds the list of endpoints that a service's selector matches.
func (s *State) selectAll(c *change, x *Service) {
	list := selectedList(x.Ref)
	if !x.selects() {
		s.removeList(list)
		return
	}
	next := BackendList{Ref: list, Service: x.Ref.Name}
	if old, ok := lookup(s.lists, list.key()); ok {
		next = *old
	}
	next.Ports = targetPorts(x.Set, nil)
	var changed []Backend
	found := map[netip.Addr]bool{}
	s.inNamespace(x.Ref.Namespace, func(cell *cell[string, Endpoint]) bool {
		if selector.HasAll(cell.row.Labels, x.Set.Selector) {
			changed = s.appendBackends(changed, x, &cell.row)
		}
		return true
	})
	for i := range changed {
		found[changed[i].Addr] = true
	}
	var removed []netip.Addr
	for b := range s.backendsIn(list.key()) {
		if !found[b.Addr] {
			removed = append(removed, b.Addr)
		}
	}
	if s.corrected(CorrectionSelectedBackends) {
		addrs := removed
		for i := range changed {
			addrs = append(addrs, changed[i].Addr)
		}
		removed, changed = s.selectAt(x, addrs, "")
	}
	s.changeBackends(c, next, removed, changed)
}

// reselect updates the lists of selected endpoints after an endpoint has changed. had are its previous addresses. e is
// the endpoint now, or nil. anew says that e is another workload than before.
func (s *State) reselect(c *change, endpoint EndpointRef, had [2]netip.Addr, e *Endpoint, anew bool) {
	if s.corrected(CorrectionSelectedBackends) {
		s.reselectAddresses(c, endpoint, had, e, anew)
		return
	}
	for _, ref := range s.selectingIn(endpoint.Namespace) {
		x, _ := lookup(s.services, ref.key())
		l, ok := lookup(s.lists, selectedList(ref).key())
		if !ok {
			continue
		}
		next := *l
		var changed []Backend
		if e != nil && selector.HasAll(e.Labels, x.Set.Selector) {
			changed = s.appendBackends(nil, x, e)
		}
		var removed []netip.Addr
		for _, a := range had {
			stays := !anew && slices.ContainsFunc(changed, func(b Backend) bool { return b.Addr == a })
			if _, is := lookup(s.backends, backendKey(next.Ref.key(), a)); is && !stays {
				removed = append(removed, a)
			}
		}
		if len(changed)+len(removed) > 0 {
			s.changeBackends(c, next, removed, changed)
		}
	}
}

// reselectNode updates the lists after a node has moved to another zone.
func (s *State) reselectNode(c *change, node string) {
	for b := range all(s.backends) {
		if len(b.ForZones) > 0 {
			s.noteBackend(b) // the node's own clients may now prefer another backend
		}
	}
	if tree(s.selectorServices).Len() == 0 {
		return
	}
	for _, e := range slices.Collect(all(s.endpoints)) {
		if e.Node == node {
			s.reselect(c, e.Ref, [2]netip.Addr{}, e, false)
		}
	}
}

// selectingIn returns the services of a namespace that have a selector.
func (t *tables) selectingIn(namespace string) (refs []ServiceRef) {
	if tree(t.selectorServices).Len() == 0 {
		return nil
	}
	tree(t.selectorServices).Ascend(namespace+keySep, func(key string, _ struct{}) bool {
		in, name, _ := strings.Cut(key, keySep)
		if in == namespace {
			refs = append(refs, ServiceRef{in, name})
		}
		return in == namespace
	})
	return refs
}

// appendBackends appends one backend for each address of an endpoint that the service selects.
func (s *State) appendBackends(to []Backend, x *Service, e *Endpoint) []Backend {
	b := Backend{List: selectedList(x.Ref), Ready: !e.NoInterface, Serving: !e.NoInterface, Node: e.Node, Name: e.Ref.Name}
	if n, ok := s.node(e.Node); ok {
		b.Zone = n.Zone
	}
	switch x.Set.TrafficDistribution {
	case eventpb.TrafficDistribution_PREFER_SAME_NODE:
		b.ForNodes = []string{b.Node}
		fallthrough
	case eventpb.TrafficDistribution_PREFER_SAME_ZONE:
		if b.Zone != "" {
			b.ForZones = []string{b.Zone}
		}
	default:
	}
	if slices.ContainsFunc(x.Set.Ports, func(p *eventpb.ServicePort) bool { return p.TargetName != "" }) {
		b.Ports = targetPorts(x.Set, e)
	}
	for _, a := range e.addresses() {
		b.Addr = a
		to = append(to, b)
	}
	return to
}

// targetPorts returns the ports at which an endpoint serves the ports of a service. It
// skips a named port if the endpoint does not have it, or if e is nil.
func targetPorts(set *eventpb.ServiceSet, e *Endpoint) []BackendPort {
	out := []BackendPort{}
	for _, p := range set.Ports {
		port := BackendPort{p.Name, uint8(p.Protocol), uint16(p.TargetPort)}
		switch {
		case p.TargetName != "":
			port.Port = 0
			if e != nil {
				for _, n := range e.NamedPorts {
					if n.Name == strings.ToLower(p.TargetName) && n.Protocol == port.Protocol {
						port.Port = n.Port
					}
				}
			}
		case port.Port == 0:
			port.Port = uint16(p.Port)
		}
		if port.Port != 0 {
			out = append(out, port)
		}
	}
	return out
}
