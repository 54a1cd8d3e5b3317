package fsm

import (
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// backendsChanged creates or changes a list of backends. Its service need not exist:
// Kubernetes reports the two in any order.
func (s *State) backendsChanged(c *change, p *eventpb.BackendsChanged) error {
	next := BackendList{Ref: BackendsRef{p.GetRef().GetNamespace(), p.GetRef().GetName()}, Service: p.Service}
	if err := checkRef(EndpointRef(next.Ref)); err != nil {
		return err
	}
	return s.changeList(c, next, p)
}

// changeList does the work of backendsChanged for a list whose name was checked.
func (s *State) changeList(c *change, next BackendList, p *eventpb.BackendsChanged) error {
	if err := policy.CheckName(p.Service); err != nil {
		return fmt.Errorf("service: %w", err)
	}
	old, known := lookup(s.lists, next.Ref.key())
	switch {
	case known && old.Service != p.Service:
		return fmt.Errorf("service: %s, but the list %s is of service %s; delete it first", p.Service, next.Ref, old.Service)
	case !known && p.Ports == nil:
		return errors.New("ports: missing; a new list must have them")
	case known:
		next = *old
	}
	if p.Ports != nil {
		ports, err := backendPorts(p.Ports)
		if err != nil {
			return err
		}
		next.Ports = ports
	}
	removed, err := parseAddrs(p.Removed, len(p.Removed))
	if err != nil {
		return fmt.Errorf("removed%w", err)
	}
	changed := make([]Backend, len(p.Changed))
	for i, pb := range p.Changed {
		if changed[i], err = backendIn(next.Ref, pb); err != nil {
			return fmt.Errorf("changed[%d].%w", i, err)
		}
		if i > 0 && changed[i-1].Addr.Compare(changed[i].Addr) >= 0 {
			return fmt.Errorf("changed[%d].address: %s: want ascending addresses, each only once", i, changed[i].Addr)
		}
		changed[i].List = next.Ref
	}
	if !ascendingAddrs(removed) {
		return errors.New("removed: want ascending addresses, each only once")
	}
	if p.Replace {
		for b := range s.backendsIn(next.Ref.key()) {
			if _, stays := slices.BinarySearchFunc(changed, b.Addr, func(b Backend, a netip.Addr) int { return b.Addr.Compare(a) }); !stays {
				removed = append(removed, b.Addr)
			}
		}
	}
	s.changeBackends(c, next, removed, changed)
	if p.Ports != nil {
		s.forgetUnchecked(c, next.ServiceRef())
	}
	return nil
}

func (s *State) backendsDeleted(p *eventpb.BackendsDeleted) error {
	ref := BackendsRef{p.GetRef().GetNamespace(), p.GetRef().GetName()}
	if _, ok := lookup(s.lists, ref.key()); !ok || ref.Selected() {
		return fmt.Errorf("list of backends %.300s: does not exist", ref)
	}
	s.removeList(ref)
	return nil
}

// changeBackends stores a list in place of its old version, removes some of its backends,
// and adds or replaces those that changed.
func (s *State) changeBackends(c *change, next BackendList, removed []netip.Addr, changed []Backend) {
	key, service := next.Ref.key(), next.ServiceRef()
	hinted := s.hinted(service)
	if old, known := lookup(s.lists, key); !known {
		s.putList(next)
	} else if !slices.Equal(old.Ports, next.Ports) {
		s.noteBackends(key)
	}
	for _, a := range removed {
		if b, ok := lookup(s.backends, backendKey(key, a)); ok {
			next.count(b, -1)
			s.removeBackend(b)
		}
	}
	for i := range changed {
		b := &changed[i]
		b.Created, b.Revision, b.Dead = c.rev, c.rev, s.isDead(&next, b)
		if was, ok := lookup(s.backends, backendKey(key, b.Addr)); ok {
			b.Created, b.FailedBy = was.Created, was.FailedBy
			if b.sameFields(was) {
				continue
			}
			next.count(was, -1)
		}
		next.count(b, 1)
		s.putBackend(*b)
	}
	next.Revision = c.rev
	s.putList(next)
	s.updateAfterBackends(service, hinted)
}

// updateAfterBackends updates what depends on the backends of a service, after they have changed.
// before is what hinted returned before the change.
func (s *State) updateAfterBackends(ref ServiceRef, before Hinted) {
	if s.hinted(ref) != before {
		s.noteBackendsOf(ref)
		s.noteService(ref) // with direct server return, hints decide which set of backends it has
	}
	if x, ok := lookup(s.services, ref.key()); ok && len(x.Set.Selector) == 0 { // else policies name its selector, not its backends
		s.resolveAgain(isPeerOf(ref, x.Set.Labels))
	}
	s.resolveAPIServer(ref)
	if x, ok := lookup(s.services, ref.key()); ok && x.Local() {
		s.noteService(ref) // a service's rows say whether other nodes have backends
	}
}

func (s *State) removeList(ref BackendsRef) {
	l, ok := lookup(s.lists, ref.key())
	if !ok {
		return
	}
	service := l.ServiceRef()
	hinted := s.hinted(service)
	for _, b := range slices.Collect(s.backendsIn(ref.key())) {
		s.removeBackend(b)
	}
	s.countHints(l, -1)
	tree(s.listsOf).Delete(listsOfKey(l))
	remove(s, s.lists, &s.write.list, ref.key())
	s.updateAfterBackends(service, hinted)
}

// count adds a backend to the counters of its list (by is 1), or subtracts it (by is -1).
func (l *BackendList) count(b *Backend, by int) {
	if !b.Usable() {
		return
	}
	l.Ready += by
	if len(b.ForZones) == 0 {
		l.ForAnyZone += by
	}
	if len(b.ForNodes) == 0 {
		l.ForAnyNode += by
	}
}

func (b *Backend) sameFields(o *Backend) bool {
	return b.Ready == o.Ready && b.Serving == o.Serving && b.Terminating == o.Terminating && b.Node == o.Node && b.Zone == o.Zone &&
		b.Name == o.Name && b.Hostname == o.Hostname && b.FailedBy == o.FailedBy && b.Dead == o.Dead &&
		slices.Equal(b.ForZones, o.ForZones) && slices.Equal(b.ForNodes, o.ForNodes) && slices.Equal(b.AlsoOn, o.AlsoOn) &&
		(b.Ports == nil) == (o.Ports == nil) && slices.Equal(b.Ports, o.Ports)
}

// backendsChecked records which backends a node found to fail or to have recovered. It
// skips backends that do not exist any more.
func (s *State) backendsChecked(c *change, p *eventpb.BackendsChecked) error {
	ref := ServiceRef{p.GetService().GetNamespace(), p.GetService().GetName()}
	x, ok := lookup(s.services, ref.key())
	if !ok || x.Set.HealthCheck == nil {
		return fmt.Errorf("service %.300s: does not exist, or has no health check", ref)
	}
	var found []Backend
	for _, f := range []struct {
		name string
		raw  [][]byte
		by   string
	}{{"failed", p.Failed, p.Node}, {"recovered", p.Recovered, ""}} {
		addrs, err := parseAddrs(f.raw, len(f.raw))
		if err != nil {
			return fmt.Errorf("%s%w", f.name, err)
		}
		if !ascendingAddrs(addrs) {
			return fmt.Errorf("%s: want ascending addresses, each only once", f.name)
		}
		for _, a := range addrs {
			for _, b := range s.reportedAt(x, a, p) {
				if checker := s.checker(b); checker != p.Node && !p.InPlace && !c.folded { // an Excerpt may lack the backend's endpoint
					return fmt.Errorf("%w: %s: backend %s is checked by node %s", log.ErrForbidden, f.name, a, checker)
				}
				row := *b
				row.FailedBy = f.by
				found = append(found, row)
			}
		}
	}
	hinted := s.hinted(ref)
	for _, b := range found {
		was, _ := lookup(s.backends, backendKey(b.List.key(), b.Addr))
		if was.FailedBy != b.FailedBy {
			s.setFailed(c, was, b.FailedBy)
		}
	}
	s.updateAfterBackends(ref, hinted)
	return nil
}

// setFailed records which node found that a backend does not answer; by is "" if it answers
// again.
func (s *State) setFailed(c *change, was *Backend, by string) {
	l, _ := lookup(s.lists, was.List.key())
	list, b := *l, *was
	b.FailedBy, b.Revision, list.Revision = by, c.rev, c.rev
	list.count(was, -1)
	list.count(&b, 1)
	s.putBackend(b)
	s.putList(list)
}

// Checker returns the node that runs the health check of a backend. That is the backend's own node, or else a node that
// all nodes choose in the same way. It returns "" if there is none.
func (v View) Checker(b *Backend) string { return v.tables().checker(b) }

func (t *tables) checker(b *Backend) string {
	if n, ok := lookup(t.nodes, b.Node); ok && !n.Left && n.Cluster() == "" {
		return b.Node
	}
	best, highest := "", uint64(0)
	for n := range all(t.nodes) {
		if n.Left || n.Cluster() != "" {
			continue
		}
		h := fnv.New64a()
		h.Write([]byte(n.Name))
		h.Write(b.Addr.AsSlice())
		if sum := h.Sum64(); best == "" || sum > highest {
			best, highest = n.Name, sum
		}
	}
	return best
}

func (s *State) putList(l BackendList) {
	if old, ok := lookup(s.lists, l.Ref.key()); ok {
		s.countHints(old, -1)
	}
	s.countHints(&l, 1)
	tree(s.listsOf).Set(listsOfKey(&l), l.Ref.key())
	put(s, s.lists, &s.write.list, l.Ref.key(), l)
}

func (s *State) putBackend(b Backend) {
	list, _ := tree(s.lists).Get(b.List.key())
	b.List = list.row.Ref // a large cluster has many backends, so they share their strings
	if n, ok := s.node(b.Node); ok {
		b.Node = n.Name
	}
	key := backendKey(list.key, b.Addr)
	if _, known := tree(s.backends).Get(key); !known {
		tree(s.listsByAddr).Set(listsByAddrKey(b.Addr, list.row.ServiceRef())+b.List.Name, list.key)
	}
	put(s, s.backends, &s.write.backends, key, b)
	s.noteBackend(&b)
}

func (s *State) removeBackend(b *Backend) {
	s.noteBackend(b)
	l, _ := lookup(s.lists, b.List.key())
	tree(s.listsByAddr).Delete(listsByAddrKey(b.Addr, l.ServiceRef()) + b.List.Name)
	remove(s, s.backends, &s.write.backends, backendKey(b.List.key(), b.Addr))
}

// noteBackend marks a backend as changed, and also the backends in other lists with the
// same address. Only one of them is used, and which one depends on all.
func (s *State) noteBackend(b *Backend) {
	if s.journal.now == 0 && !s.drafting { // a snapshot is being loaded
		s.note(Change{Kind: ChangeBackend})
		return
	}
	l, _ := lookup(s.lists, b.List.key())
	for _, twin := range s.backendsAt(listsByAddrKey(b.Addr, l.ServiceRef()), b.Addr) {
		s.note(Change{Kind: ChangeBackend, namespace: twin.List.Namespace, name: twin.List.Name, within: string(b.Addr.AsSlice())})
	}
}

// noteBackendsAt marks the backends at addresses that a node gets or loses.
func (s *State) noteBackendsAt(addrs []netip.Addr) {
	for _, a := range addrs {
		b := a.As16()
		for _, b := range s.backendsAt(string(b[:]), a) {
			s.noteBackend(b)
		}
	}
}

// noteBackends marks all backends of a list as changed.
func (s *State) noteBackends(list string) {
	for b := range s.backendsIn(list) {
		s.noteBackend(b)
	}
}

func (s *State) noteBackendsOf(ref ServiceRef) {
	for l := range s.listsOfService(ref) {
		s.noteBackends(l.Ref.key())
	}
}

func (s *State) noteService(ref ServiceRef) {
	s.note(Change{Kind: ChangeService, namespace: ref.Namespace, name: ref.Name})
}
