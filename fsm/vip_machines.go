package fsm

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm/vip"

	"github.com/varve-net/varve/log/eventpb"
)

// This file has the rule CorrectionPoolsAroundNodes. It decides between a service and a machine that want the same
// address. The machines are the nodes and their gateways.

// maxGateways limits [Node.Gateways].
const maxGateways = 64

// NodeWithAddress returns the node whose own address this is. No node may answer ARP or NDP for it in the name of a
// service. It returns false if a node lists the address, but a service keeps it: because the service has it from a
// pool, or because it was announced before a worker or a node of another cluster listed it.
func (v View) NodeWithAddress(a netip.Addr) (*Node, bool) {
	t := v.tables()
	n, ok := lookup(t.nodes, t.ownerOf(a).node())
	if !ok || t.keptFrom(n, a) {
		return nil, false
	}
	return n, true
}

// keptFrom reports whether a service keeps an address, whatever a node says about it.
func (t *tables) keptFrom(n *Node, a netip.Addr) bool {
	if !t.corrected(CorrectionPoolsAroundNodes) {
		return false
	}
	_, announced := lookup(t.announcers, addressKey(a))
	keptAsAnnounced := announced && (n.Worker || n.Cluster() != "")
	return keptAsAnnounced || t.isPooled(a)
}

// keptFromOwner is keptFrom for the node that lists an address; false if none does.
func (t *tables) keptFromOwner(a netip.Addr) bool {
	n, ok := lookup(t.nodes, t.ownerOf(a).node())
	return ok && t.keptFrom(n, a)
}

// isPooled reports whether a service has an address from a pool.
func (t *tables) isPooled(a netip.Addr) bool {
	return slices.ContainsFunc(t.servicesWith(a), func(x *Service) bool { _, ok := x.Pooled(a); return ok })
}

// machine is a node, or its gateway.
type machine struct {
	node    *Node
	gateway bool
}

func (m machine) String() string {
	if m.gateway {
		return "the gateway of node " + m.node.Name
	}
	return "node " + m.node.Name
}

// machines yields the addresses of nodes and of their gateways; nothing by the old rule. An address may come several times.
func (t *tables) machines() iter.Seq2[netip.Addr, machine] {
	return func(yield func(netip.Addr, machine) bool) {
		if !t.corrected(CorrectionPoolsAroundNodes) {
			return
		}
		for n := range all(t.nodes) {
			if n.Left {
				continue
			}
			for i, list := range [...][]netip.Addr{n.Gateways, n.Addresses, n.LocalAddresses} {
				for _, a := range list {
					if !yield(a, machine{n, i == 0}) {
						return
					}
				}
			}
		}
	}
}

// leftOut returns the addresses in some ranges that pools leave out.
func (t *tables) leftOut(ranges ...vip.Range) map[netip.Addr]machine {
	out := map[netip.Addr]machine{}
	for _, r := range ranges {
		for a := range t.machineAddresses(r) {
			for m := range t.machinesAt(a) {
				if !t.keptFrom(m.node, a) {
					out[a] = m
					break
				}
			}
		}
	}
	return out
}

// machineAt returns the machine for which pools leave an address out.
func (t *tables) machineAt(a netip.Addr) (machine, bool) {
	m, ok := t.leftOut(vip.Range{First: a, Last: a})[a]
	return m, ok
}

// isLeftOut reports whether an address of a pool is a machine's. It looks at the nodes only once.
func (al *allocator) isLeftOut(a netip.Addr) bool {
	if al.leftOut == nil {
		var ranges []vip.Range
		for _, like := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
			if span, ok := al.s.poolSpan(like); ok {
				ranges = append(ranges, span)
			}
		}
		al.leftOut = al.s.leftOut(ranges...)
	}
	_, ok := al.leftOut[a]
	return ok
}

// checkMachines returns an error if a service keeps an address that a machine has too.
func (t *tables) checkMachines() error {
	for a, m := range t.machines() {
		if !t.keptFrom(m.node, a) {
			continue
		}
		if services := t.servicesWith(a); len(services) > 0 {
			return fmt.Errorf("conflict: %s has %s, which the service %s had first; "+
				"the service keeps it and stays announced, so two machines may answer for it; "+
				"give one of them another address", m, a, services[0].Ref)
		}
	}
	return nil
}

// followMachines serves the services that wait, after a node has changed. before and now are its rows.
func (s *State) followMachines(c *change, before, now *Node) {
	if s.drafting || !s.corrected(CorrectionPoolsAroundNodes) {
		return
	}
	sameAddresses := slices.Equal(before.Addresses, now.Addresses) && slices.Equal(before.LocalAddresses, now.LocalAddresses)
	if now.Left || !sameAddresses || !slices.Equal(before.Gateways, now.Gateways) {
		s.allocateWaiting(c)
	}
}

// yieldToNodes repairs the state. By the old rule, no node answered for a service at the address of a node. The
// correction must not make a node begin that, so such a service gets another address.
func (s *State) yieldToNodes(c *change) {
	ofNode := func(a netip.Addr) bool { return s.ownerOf(a).node() != "" }
	for _, row := range slices.Collect(all(s.announcers)) {
		if ofNode(row.Addr) {
			s.removeAnnouncer(row.Addr)
		}
	}
	changed := false
	for _, x := range slices.Collect(all(s.services)) {
		if x.Allocation == nil {
			continue
		}
		next := *x.Allocation
		next.Pooled, next.Released = nil, slices.Clone(next.Released)
		for _, p := range x.Allocation.Pooled {
			if ofNode(p.Addr) && len(s.l2Policies(x, p.Addr)) > 0 {
				next.Released = append(next.Released, AllocatedAddress{Addr: p.Addr, Revision: c.rev})
			} else {
				next.Pooled = append(next.Pooled, p)
			}
		}
		if len(next.Pooled) < len(x.Allocation.Pooled) {
			row := *x
			row.Allocation, row.Revision, changed = &next, c.rev, true
			s.putService(row)
		}
	}
	if changed {
		s.reallocateAll(c)
	}
}

// explainOldRule adds the remedy to the error of a pool that only the old rule refuses. Records keep the old text.
func (t *tables) explainOldRule(set *eventpb.EdgeSet, err error) error {
	if err == nil || t.corrected(CorrectionPoolsAroundNodes) {
		return err
	}
	if o, bad := edgeRow(set); bad != nil || t.poolConflict(&o) == nil || t.poolConflictWith(&o, false, true) != nil {
		return err
	}
	return fmt.Errorf("%w, or upgrade all nodes: with the correction %s, a pool leaves out the addresses of nodes",
		err, CorrectionPoolsAroundNodes)
}
