package fitness

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Group has the nodes that can take each other's place: those that an L2 policy or a configuration of BGP selects. It is immutable.
type Group struct {
	// Nodes are sorted by name.
	Nodes []*fsm.Node

	selects func(*fsm.Node) bool
	stale   []fsm.Condition
}

// NewGroup returns the nodes of the cluster for which selects returns true. Its result may depend only on the node.
func NewGroup(view fsm.View, selects func(*fsm.Node) bool) *Group {
	g := &Group{selects: selects}
	for n := range view.Nodes() {
		g.update(view, n.Name)
	}
	return g
}

// After returns the group at a later view, to which the changes lead. changed has the nodes that have come or gone, and those
// that may get other verdicts for the same services and backends.
func (g *Group) After(view fsm.View, changes []fsm.Change) (next *Group, changed []string) {
	next = g
	for _, c := range changes {
		if c.Kind != fsm.ChangeNode && c.Kind != fsm.ChangeCondition {
			continue
		}
		if next == g {
			next = &Group{slices.Clone(g.Nodes), g.selects, slices.Clone(g.stale)}
		}
		was, is := g.Node(c.Name()), next.update(view, c.Name())
		reassessed := is != nil && c.Kind == fsm.ChangeCondition
		if reassessed || traitOf(was) != traitOf(is) {
			changed = append(changed, c.Name())
		}
	}
	return next, changed
}

// update returns the node's new row; nil if it is no member.
func (g *Group) update(view fsm.View, name string) *fsm.Node {
	i, had := g.find(name)
	if had {
		g.Nodes = slices.Delete(g.Nodes, i, i+1)
		g.stale = slices.DeleteFunc(g.stale, func(c fsm.Condition) bool { return c.Node == name })
	}
	n, ok := view.Node(name)
	if !ok || !fsm.SelectsNode(nil, n) || !g.selects(n) {
		return nil
	}
	g.Nodes = slices.Insert(g.Nodes, i, n)
	if found := view.Condition(name); len(found.Stale) > 0 {
		g.stale = append(g.stale, found)
	}
	return n
}

// trait has all that verdicts read of a node's row, unless a change of it is also one of services or backends.
type trait struct{ member, excluded, cordoned bool }

func traitOf(n *fsm.Node) trait {
	if n == nil {
		return trait{}
	}
	return trait{true, isExcluded(n), isCordoned(n)}
}

// Node finds a node, or returns nil.
func (g *Group) Node(name string) *fsm.Node {
	if i, ok := g.find(name); ok {
		return g.Nodes[i]
	}
	return nil
}

func (g *Group) find(name string) (int, bool) {
	return slices.BinarySearchFunc(g.Nodes, name, func(n *fsm.Node, name string) int { return strings.Compare(n.Name, name) })
}
