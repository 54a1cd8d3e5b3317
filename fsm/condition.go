package fsm

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Condition is what the leader has found out about a node; [eventpb.NodeAssessed] describes the fields. A node that is
// well has no row. Rows in a View are immutable.
type Condition struct {
	Node                     string
	Dead, Leaving, NoSession bool
	Stale                    []netip.Prefix // ascending
	StaleReason, Wrong       string
	Revision                 log.Revision
}

// Condition returns the row of a node, or the zero value.
func (v View) Condition(node string) Condition {
	if x, ok := lookup(v.tables().conditions, node); ok {
		return *x
	}
	return Condition{}
}

// Conditions yields all rows, sorted by node.
func (v View) Conditions() iter.Seq[*Condition] { return all(v.tables().conditions) }

// StaleFor reports whether one of the stale prefixes contains an address.
func (x Condition) StaleFor(a netip.Addr) bool {
	for bits := a.BitLen(); bits >= 0 && len(x.Stale) > 0; bits-- {
		if _, found := slices.BinarySearchFunc(x.Stale, netip.PrefixFrom(a, bits).Masked(), netip.Prefix.Compare); found {
			return true
		}
	}
	return false
}

// PB returns the row as an event describes it.
func (x Condition) PB() *eventpb.NodeAssessed {
	pb := &eventpb.NodeAssessed{
		Name:        x.Node,
		Dead:        x.Dead,
		Leaving:     x.Leaving,
		NoSession:   x.NoSession,
		StaleReason: x.StaleReason,
		Wrong:       x.Wrong,
	}
	for _, p := range x.Stale {
		pb.Stale = append(pb.Stale, p.String())
	}
	return pb
}

func conditionOf(pb *eventpb.NodeAssessed, revision log.Revision) (Condition, error) {
	x := Condition{pb.GetName(), pb.GetDead(), pb.GetLeaving(), pb.GetNoSession(), nil, pb.GetStaleReason(), pb.GetWrong(), revision}
	for i, text := range pb.GetStale() {
		p, err := netip.ParsePrefix(text)
		outOfOrder := i > 0 && x.Stale[i-1].Compare(p) >= 0
		if err != nil || p != p.Masked() || outOfOrder {
			return x, fmt.Errorf("stale[%d]: %.80q: want ascending prefixes without host bits, each only once", i, text)
		}
		x.Stale = append(x.Stale, p)
	}
	if err := checkMoveReason(x.StaleReason); err != nil {
		return x, fmt.Errorf("stale_%w", err)
	}
	if err := checkMoveReason(x.Wrong); err != nil {
		return x, fmt.Errorf("wrong: %w", err)
	}
	return x, nil
}

func (s *State) nodeAssessed(c *change, p *eventpb.NodeAssessed) error {
	if n, ok := s.node(p.Name); !ok || !SelectsNode(nil, n) {
		return fmt.Errorf("name: %.80q is no node of this cluster", p.Name)
	}
	x, err := conditionOf(p, c.rev)
	if err != nil {
		return fmt.Errorf("node %s: %w", p.Name, err)
	}
	s.setCondition(c, x)
	return nil
}

// setCondition stores or removes a row, and marks the backends that die or revive with it.
func (s *State) setCondition(c *change, x Condition) { s.setConditionSparing(c, x, nil) }

// setConditionSparing leaves the backends of some services as they are.
func (s *State) setConditionSparing(c *change, x Condition, spared map[ServiceRef]bool) {
	old, had := lookup(s.conditions, x.Node)
	wasDead := had && old.Dead
	hasWrongTables := len(x.Stale) > 0 || x.Wrong != ""
	switch {
	case x.Dead || x.Leaving || x.NoSession || hasWrongTables:
		s.putCondition(x)
	case had:
		s.note(Change{Kind: ChangeCondition, name: x.Node})
		remove(s, s.conditions, &s.write.condition, x.Node)
	}
	if wasDead == x.Dead {
		return
	}
	for _, l := range slices.Collect(all(s.lists)) {
		var changed []Backend
		for b := range s.backendsIn(l.Ref.key()) {
			if b.Dead != s.isDead(l, b) {
				changed = append(changed, *b)
			}
		}
		if len(changed) > 0 && !spared[l.ServiceRef()] {
			s.changeBackends(c, *l, nil, changed)
		}
	}
}

func (s *State) putCondition(x Condition) {
	s.note(Change{Kind: ChangeCondition, name: x.Node})
	put(s, s.conditions, &s.write.condition, x.Node, x)
}

// isDead reports whether a backend runs only on dead machines.
func (t *tables) isDead(l *BackendList, b *Backend) bool {
	dead := func(node string) bool {
		x, ok := lookup(t.conditions, node)
		return ok && x.Dead
	}
	return tree(t.conditions).Len() > 0 && dead(t.machineOf(l, b)) && !slices.ContainsFunc(b.AlsoOn, func(n string) bool { return !dead(n) })
}

// MachineOf returns the node of this cluster on whose machine a backend runs; "" if the log does not say.
func (v View) MachineOf(l *BackendList, b *Backend) string { return v.tables().machineOf(l, b) }

func (t *tables) machineOf(l *BackendList, b *Backend) string {
	if l.Cluster() != "" {
		return ""
	}
	if b.Node != "" {
		return b.Node
	}
	owner := string(t.ownerOf(b.Addr))
	if e, ok := lookup(t.endpoints, owner); ok {
		return e.Node
	}
	// Another address of a node may float, and be on another machine by now.
	if n, ok := lookup(t.nodes, owner); ok && slices.Contains(n.TunnelAddresses, b.Addr) {
		return n.Name
	}
	return ""
}

func canonCondition(b []byte, x *Condition) []byte {
	b = appendBool(appendBool(appendBool(appendString(b, x.Node), x.Dead), x.Leaving), x.NoSession)
	b = appendUint(appendUint(appendString(appendString(b, x.StaleReason), x.Wrong), uint64(x.Revision)), uint64(len(x.Stale)))
	for _, p := range x.Stale {
		b = appendUint(appendAddr(b, p.Addr()), uint64(p.Bits()))
	}
	return b
}

func conditionText(x *Condition, _ formatTime) string {
	var p phrases
	p.addIf(x.Dead, "its machine does not answer")
	p.addIf(x.Leaving, "hands its addresses over")
	p.addIf(x.NoSession, "has no known BGP session")
	p.addIf(len(x.Stale) > 0, fmt.Sprintf("stale prefixes: %d (%s)", len(x.Stale), x.StaleReason))
	p.addIf(x.Wrong != "", "does not follow the log, and "+x.Wrong)
	return p.String()
}

func (l *loader) condition(pb *eventpb.SnapshotCondition) error {
	x, err := conditionOf(pb.GetAssessed(), log.Revision(pb.GetRevision()))
	if err != nil {
		return err
	}
	if err := l.s.checkMember(x.Node); err != nil {
		return err
	}
	if err := l.next(sectionConditions, x.Node); err != nil {
		return err
	}
	l.s.putCondition(x)
	return l.revisions(pb.Revision)
}
