package fsm

import (
	"fmt"
	"math"
	"net/netip"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// endpointCreated adds an endpoint, or replaces an older incarnation of it. The older one
// may be on another node: a workload can move before its old node reports that it is gone,
// and even if that node never does.
func (s *State) endpointCreated(c *change) error {
	if err := s.endpointErr(c.decoded); err != nil {
		return err
	}
	e := &c.decoded.endpoint
	node, ok := s.node(e.Node)
	if !ok || node.Left {
		return fmt.Errorf("endpoint %s: node %s is not in the cluster", e.Ref, e.Node)
	}
	if node.NextEndpointID == math.MaxUint32 {
		return fmt.Errorf("endpoint %s: node %s has used all endpoint ids", e.Ref, e.Node)
	}
	cell, replaces := s.endpointCell(e.Ref)
	old, key := new(Endpoint), ""
	if replaces {
		old, key = &cell.row, cell.key
	} else {
		key = e.Ref.key()
	}
	if replaces && e.Incarnation <= old.Incarnation {
		return fmt.Errorf("endpoint %s: incarnation %d is too low: incarnation %d exists already", e.Ref, e.Incarnation, old.Incarnation)
	}
	for _, a := range e.claimed() {
		if has := s.ownerOf(a); has != "" && has != owner(key) {
			return fmt.Errorf("endpoint %s: address %s already belongs to %s", e.Ref, a, has)
		}
	}
	need := s.needOf(e.Ref.Namespace, e, s.applyWorkload(c, e.Ref, e.WorkloadUID))
	if err := s.refuseReuseInDraft(e, need); err != nil {
		return fmt.Errorf("endpoint %s: %w", e.Ref, err)
	}
	id, err := s.exchangeIdentity(c, old.Identity, need)
	if err != nil {
		return fmt.Errorf("endpoint %s: %w", e.Ref, err)
	}
	c.tookEndpointID = true
	e.copyStrings(key, need, node)
	e.ID, e.Identity = node.NextEndpointID, id
	e.Created, e.Revision, e.IdentityRevision = c.rev, c.rev, c.rev
	if moved := e.IPv4 != old.IPv4 || e.IPv6 != old.IPv6 || e.Private() != old.Private(); moved {
		s.removeOwner(old.claimed())
		s.setOwner(e.claimed(), owner(key))
	}
	had := [2]netip.Addr{old.IPv4, old.IPv6}
	s.indexPrivate(key, old, false)
	s.indexPrivate(key, e, true)
	s.indexHostPorts(key, old, false)
	s.indexHostPorts(key, e, true)
	if replaces {
		s.forgetNames(key)
		s.countEndpoint(key, e)
		*s.editEndpoint(cell) = *e
	} else {
		s.putEndpoint(key, *e)
	}
	s.reselect(c, e.Ref, had, e, true)
	return nil
}

// copyStrings replaces the strings and labels that alias the decoded event. Endpoints of one workload share their
// labels, and all other strings of an endpoint share one allocation.
func (e *Endpoint) copyStrings(key string, n *identityNeed, node *Node) {
	e.Ref, e.Node, e.Labels, e.ServiceAccount = refOf(key), node.Name, n.workload, n.account
	own := [...]*string{&e.HostInterface, &e.ContainerInterface, &e.Netns, &e.NetnsID, &e.ContainerID, &e.CNINetwork, &e.WorkloadUID}
	size := 0
	for _, s := range own {
		size += len(*s)
	}
	var all strings.Builder
	all.Grow(size)
	for _, s := range own {
		from := all.Len()
		all.WriteString(*s)
		*s = all.String()[from:]
	}
}

// endpointUpdated changes those fields of an endpoint that its node may change.
func (s *State) endpointUpdated(c *change, u *eventpb.EndpointUpdated) error {
	cell, err := s.liveEndpoint(c, u.Ref, u.Incarnation)
	if err != nil {
		return err
	}
	live, e := &cell.row, &c.decoded.endpoint
	if err := s.endpointErr(c.decoded); err != nil {
		return fmt.Errorf("endpoint %s: %w", live.Ref, err)
	}
	need := s.needOf(live.Ref.Namespace, e, s.applyWorkload(c, live.Ref, live.WorkloadUID))
	id, err := s.exchangeIdentity(c, live.Identity, need)
	if err != nil {
		return fmt.Errorf("endpoint %s: %w", live.Ref, err)
	}
	row := s.editEndpoint(cell)
	if row.Identity != id {
		row.Identity, row.IdentityRevision = id, c.rev
	}
	row.Labels, row.ServiceAccount, row.NamedPorts = need.workload, need.account, e.NamedPorts
	row.AuditMode, row.BigTCP, row.SockOps, row.MTU, row.Revision = e.AuditMode, e.BigTCP, e.SockOps, e.MTU, c.rev
	row.IngressBandwidth, row.EgressBandwidth = e.IngressBandwidth, e.EgressBandwidth
	row.NoInterface = u.NoInterface
	s.indexHostPorts(cell.key, row, true) // an endpoint without an interface has none
	s.reselect(c, row.Ref, [2]netip.Addr{row.IPv4, row.IPv6}, row, false)
	return nil
}

func (s *State) endpointDeleted(c *change, d *eventpb.EndpointDeleted) error {
	cell, err := s.liveEndpoint(c, d.Ref, d.Incarnation)
	if err != nil {
		return err
	}
	s.removeEndpoint(c, cell.key, &cell.row)
	return nil
}

// liveEndpoint finds the endpoint and incarnation that an event is about. Only the endpoint's node
// may change it.
func (s *State) liveEndpoint(c *change, pb *eventpb.EndpointRef, incarnation uint64) (*cell[string, Endpoint], error) {
	ref := EndpointRef{pb.GetNamespace(), pb.GetName()}
	cell, ok := s.endpointCell(ref)
	if !ok {
		if err := checkRef(ref); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("endpoint %s: does not exist", ref)
	}
	switch e := &cell.row; {
	case e.Node != c.event.Origin.Node:
		return nil, fmt.Errorf("%w: endpoint %s: belongs to node %s, so node %.80q must not change it", log.ErrForbidden, ref, e.Node, c.event.Origin.Node)
	case e.Incarnation != incarnation:
		return nil, fmt.Errorf("endpoint %s: incarnation %d does not exist, the current one is %d", ref, incarnation, e.Incarnation)
	}
	return cell, nil
}

func (s *State) removeEndpoint(c *change, key string, e *Endpoint) {
	s.release(e.Identity, c.rev, c.now)
	s.removeOwner(e.claimed())
	s.forgetNames(key)
	s.note(Change{Kind: ChangeEndpoint, namespace: e.Ref.Namespace, name: e.Ref.Name})
	s.indexPrivate(key, e, false)
	s.indexHostPorts(key, e, false)
	ref, had := e.Ref, [2]netip.Addr{e.IPv4, e.IPv6}
	s.countEndpoint(key, nil)
	remove(s, s.endpoints, &s.write.endpoint, key)
	s.reselect(c, ref, had, nil, true)
}

// exchangeIdentity replaces the identity that an endpoint has (held, 0 for none) by the one that n
// needs. With an error nothing has changed.
func (s *State) exchangeIdentity(c *change, held uint32, n *identityNeed) (uint32, error) {
	id, ok := s.identityOf(n)
	switch {
	case ok && id == held:
		return id, nil
	case ok:
		s.retain(id)
	default:
		if err := s.refuseInDraft("an identity for new labels"); err != nil {
			return 0, err
		}
		needs := []*identityNeed{n}
		if err := s.canAcquire(needs, c.rev, c.now); err != nil && !n.remote {
			return 0, err
		}
		id = s.acquire(needs, c.rev, c.now)[0]
	}
	if held != 0 {
		s.release(held, c.rev, c.now)
	}
	return id, nil
}

// Private reports whether the endpoint's addresses have a meaning only on its own node.
// Docker, for example, gives the same addresses on every host.
func (e *Endpoint) Private() bool { return e.Adopted && !e.Routed }

// claimed returns the endpoint's addresses that nobody else may have.
func (e *Endpoint) claimed() []netip.Addr {
	if e.Private() {
		return nil
	}
	return e.addresses()
}

// addresses returns the endpoint's addresses, IPv4 first.
func (e *Endpoint) addresses() []netip.Addr {
	all := make([]netip.Addr, 0, 2)
	for _, a := range [...]netip.Addr{e.IPv4, e.IPv6} {
		if a.IsValid() {
			all = append(all, a)
		}
	}
	return all
}
