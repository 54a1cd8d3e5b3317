package fsm

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Announcer says which node answers ARP and NDP for an address. The row goes when no service has the address any more.
// Rows in a View are immutable.
type Announcer struct {
	Addr netip.Addr
	// Node is the owner of the address; empty if it has none. Previous is the last owner before it.
	Node, Previous string
	// Reason says why the address has moved, at Revision and TimeNS.
	Reason   string
	Revision log.Revision
	TimeNS   int64
}

// Announcer finds the row of an address.
func (v View) Announcer(a netip.Addr) (*Announcer, bool) {
	return lookup(v.tables().announcers, addressKey(a))
}

// Announcers yields all rows, sorted by the bytes of their addresses.
func (v View) Announcers() iter.Seq[*Announcer] { return all(v.tables().announcers) }

// AnnouncersOf yields the rows of the addresses that a node owns, in the same order; for "", of those without an owner.
func (v View) AnnouncersOf(node string) iter.Seq[*Announcer] {
	return func(yield func(*Announcer) bool) {
		t := v.tables()
		tree(t.announcersOf).Ascend(node+keySep, func(_, addr string) bool {
			row, _ := lookup(t.announcers, addr)
			return row.Node == node && yield(row)
		})
	}
}

// L2Policies returns the L2 policies that announce an address of a service, sorted by name. Which nodes they
// select is a matter of [SelectsNode].
func (v View) L2Policies(x *Service, a netip.Addr) []*VIPConfig { return v.tables().l2Policies(x, a) }

func (t *tables) l2Policies(x *Service, a netip.Addr) (out []*VIPConfig) {
	if !x.Balanced() || !vip.HasClass(x.Set, vip.ClassL2) {
		return nil
	}
	for o := range t.edgeObjects(eventpb.EdgeKind_L2_POLICY) {
		p := o.Set.L2Policy
		asLoadBalancerIP := p.LoadBalancerIps && slices.Contains(x.LoadBalancerIPs, a)
		asExternalIP := p.ExternalIps && slices.Contains(x.ExternalIPs, a)
		if (asLoadBalancerIP || asExternalIP) && vip.SelectsService(p.ServiceSelector, x.Set) {
			out = append(out, o)
		}
	}
	return out
}

// addressesMoved passes over addresses that no service has: one may have gone while the event was on its way.
func (s *State) addressesMoved(c *change, p *eventpb.AddressesMoved) error {
	var rows []Announcer
	for i, m := range p.Moves {
		if n, ok := s.node(m.Node); m.Node != "" && (!ok || !SelectsNode(nil, n)) {
			return fmt.Errorf("moves[%d].node: %.80q is no node of this cluster", i, m.Node)
		}
		if err := checkMoveReason(m.Reason); err != nil {
			return fmt.Errorf("moves[%d].%w", i, err)
		}
		addrs, err := parseAddrs(m.Addresses, len(m.Addresses))
		if err != nil {
			return fmt.Errorf("moves[%d].addresses%w", i, err)
		}
		for _, a := range addrs {
			rows = append(rows, Announcer{Addr: a, Node: m.Node, Reason: m.Reason, Revision: c.rev, TimeNS: c.now})
		}
	}
	for _, row := range rows {
		if !s.isExposed(row.Addr) {
			continue
		}
		if old, ok := lookup(s.announcers, addressKey(row.Addr)); ok {
			row.Previous = old.Node
			if old.Node == "" || old.Node == row.Node {
				row.Previous = old.Previous
			}
		}
		s.putAnnouncer(row)
	}
	return nil
}

func checkMoveReason(reason string) error {
	if len(reason) > maxReason || strings.ContainsFunc(reason, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return fmt.Errorf("reason: want at most %d bytes of printable characters", maxReason)
	}
	return nil
}

// isExposed reports whether an address is an external one or a load balancer's of some service.
func (t *tables) isExposed(a netip.Addr) bool {
	return slices.ContainsFunc(t.servicesWith(a), func(x *Service) bool {
		return slices.Contains(x.LoadBalancerIPs, a) || slices.Contains(x.ExternalIPs, a)
	})
}

func (s *State) putAnnouncer(row Announcer) {
	s.note(Change{Kind: ChangeAnnouncer, within: addressKey(row.Addr)})
	s.unindexAnnouncer(row.Addr)
	tree(s.announcersOf).Set(row.Node+keySep+addressKey(row.Addr), addressKey(row.Addr))
	put(s, s.announcers, &s.write.announcer, addressKey(row.Addr), row)
}

// forgetAnnouncers removes the rows of those addresses that no service has any more.
func (s *State) forgetAnnouncers(addrs []netip.Addr) {
	for _, a := range addrs {
		if _, ok := lookup(s.announcers, addressKey(a)); ok && !s.isExposed(a) {
			s.removeAnnouncer(a)
		}
	}
}

func (s *State) removeAnnouncer(a netip.Addr) {
	s.note(Change{Kind: ChangeAnnouncer, within: addressKey(a)})
	s.unindexAnnouncer(a)
	remove(s, s.announcers, &s.write.announcer, addressKey(a))
}

func (s *State) unindexAnnouncer(a netip.Addr) {
	if old, ok := lookup(s.announcers, addressKey(a)); ok {
		tree(s.announcersOf).Delete(old.Node + keySep + addressKey(a))
	}
}

func canonAnnouncer(b []byte, x *Announcer) []byte {
	b = appendString(appendString(appendString(appendAddr(b, x.Addr), x.Node), x.Previous), x.Reason)
	return appendUint(appendUint(b, uint64(x.Revision)), uint64(x.TimeNS))
}

// PB returns the row as a snapshot has it.
func (x *Announcer) PB() *eventpb.SnapshotAnnouncer {
	return &eventpb.SnapshotAnnouncer{
		Address: x.Addr.AsSlice(), Node: x.Node, Previous: x.Previous, Reason: x.Reason, Revision: uint64(x.Revision), TimeUnixNs: x.TimeNS,
	}
}

func (l *loader) announcer(pb *eventpb.SnapshotAnnouncer) error {
	a, err := parseAddr(pb.GetAddress())
	if err != nil {
		return err
	}
	if err := checkMoveReason(pb.Reason); err != nil {
		return err
	}
	if err := l.next(sectionAnnouncers, addressKey(a)); err != nil {
		return err
	}
	l.s.putAnnouncer(Announcer{a, pb.Node, pb.Previous, pb.Reason, log.Revision(pb.Revision), pb.TimeUnixNs})
	return l.revisions(pb.Revision)
}
