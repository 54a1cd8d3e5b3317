package plan

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// Moment has what decides which nodes of a configuration announce an address.
type Moment struct {
	view  fsm.View
	group *fitness.Group
}

// Moment returns the present one. A node without an advertisement has none.
func (p *Plan) Moment() (Moment, bool) { return Moment{p.view, p.setup.group}, p.setup.group != nil }

// Successor says how far the nodes have come to which a node gives way.
type Successor uint8

const (
	// Arriving nodes have just joined or returned. The log does not know yet whether they have a session.
	Arriving Successor = iota
	// Connected says that one has a session, but may not have sent the route yet.
	Connected
	// Announcing says that one has announced the address all along.
	Announcing
)

// Lost returns the addresses for which the node had a route that the last [Plan.Update] has removed, in any order.
func (p *Plan) Lost(k speakerlink.Key) []netip.Addr { return p.lost[k] }

// CanServe reports whether the node would have a route for an address, if there were no better node.
func (p *Plan) CanServe(k speakerlink.Key, addr netip.Addr) bool {
	return slices.ContainsFunc(p.view.ServicesWithAddress(addr), func(x *fsm.Service) bool {
		claims, a := p.setup.offered(p.view, x, addr)
		return slices.ContainsFunc(claims, func(c claim) bool { return c.key == k }) && a.Evaluate(p.setup.self).Flaws < fitness.Unable
	})
}

// Successor compares the nodes that announce an address with those of earlier moments. The plan must have a [Moment].
func (p *Plan) Successor(addr netip.Addr, earlier ...Moment) (best Successor) {
	at := fitness.At(p.view, addr)
	announces := at.Best(p.setup.group)
	announced := make([]func(*fsm.Node) bool, len(earlier))
	for i, m := range earlier {
		announced[i] = fitness.At(m.view, addr).Best(m.group)
	}
	for _, n := range at.Among(p.setup.group) {
		if !announces(n) {
			continue
		}
		state := Announcing
		for i, m := range earlier {
			if then, found := m.group.Node(n.Name), m.view.Condition(n.Name); then == nil || found.Dead || found.Leaving {
				state = Arriving
			} else if !announced[i](then) {
				state = min(state, Connected)
			}
		}
		best = max(best, state)
		if best == Announcing {
			break
		}
	}
	return best
}
