package verdict

import (
	"github.com/varve-net/varve/projections/ipsec"
	"github.com/varve-net/varve/verdict/finding"
)

// betweenNodes denies an allowed connection between two containers if their nodes lack the keys to carry it.
func (r resolver) betweenNodes(a *Answer) *Answer {
	from, to := a.From.Endpoint, a.To.Endpoint
	onTwoNodes := from != nil && to != nil && from.Node != to.Node
	if !a.Allowed() || !onTwoNodes || from.Routed || to.Routed {
		return a
	}
	if from.Cluster() != "" {
		from, to = to, from
	}
	me, known := r.view.Node(from.Node)
	other, alsoKnown := r.view.Node(to.Node)
	if !known || !alsoKnown || me.Cluster() != "" {
		return a
	}
	if why := ipsec.Drops(me, other); why != "" {
		a.conclude(ResultNotEncrypted, finding.NotEncrypted{Nodes: []string{me.Name, other.Name}, Detail: why})
	}
	return a
}
