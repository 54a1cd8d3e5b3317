package fitness

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// Group has the nodes that can take each other's place: those that an L2 policy or a configuration of BGP selects.
type Group struct {
	// Nodes are sorted by name.
	Nodes []*fsm.Node

	reachable []*fsm.Node // without those that lack a BGP session
	stale     []fsm.Condition
	traits    []trait
}

// trait has all that verdicts read of a node, unless a change of it is also one of services or backends.
type trait struct {
	name               string
	excluded, cordoned bool
	condition          log.Revision
}

// NewGroup returns the nodes of the cluster for which selects returns true.
func NewGroup(view fsm.View, selects func(*fsm.Node) bool) *Group {
	g := new(Group)
	for n := range view.Nodes() {
		if n.Left || n.Cluster() != "" || !selects(n) {
			continue
		}
		found := view.Condition(n.Name)
		g.Nodes = append(g.Nodes, n)
		g.traits = append(g.traits, trait{n.Name, isExcluded(n), isCordoned(n), found.Revision})
		if !found.NoSession {
			g.reachable = append(g.reachable, n)
		}
		if len(found.Stale) > 0 {
			g.stale = append(g.stale, found)
		}
	}
	return g
}

// Node finds a node, or returns nil.
func (g *Group) Node(name string) *fsm.Node {
	if i, ok := slices.BinarySearchFunc(g.Nodes, name, func(n *fsm.Node, name string) int { return strings.Compare(n.Name, name) }); ok {
		return g.Nodes[i]
	}
	return nil
}

// Same reports whether the same services get the same verdicts in both groups.
func (g *Group) Same(other *Group) bool { return g == other || slices.Equal(g.traits, other.traits) }

// Flawless reports whether nothing but services and backends can speak against a node.
func (g *Group) Flawless(node string) bool { return slices.Contains(g.traits, trait{name: node}) }
