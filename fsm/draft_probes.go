package fsm

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// Probes are what a node has found out about backends by itself, while no leader can record that.
type Probes struct {
	// Dead says, by the name of a node, whether its machine is dead. It has only the nodes for which the log says otherwise.
	Dead map[string]bool `json:"dead,omitempty"`
	// Checks are the results of the node's own health checks that the log lacks.
	Checks []*eventpb.BackendsChecked `json:"checks,omitempty"`
}

// Empty reports whether the probes agree with the log.
func (p Probes) Empty() bool { return len(p.Dead)+len(p.Checks) == 0 }

// WithProbes returns a draft of v whose backends follow some probes. If v is a draft, its facts stay.
func (v View) WithProbes(p Probes) View {
	s := v.draftOf(v.tables())
	c := &change{now: s.timeNS}
	for _, node := range slices.Sorted(maps.Keys(p.Dead)) {
		condition := v.Condition(node)
		condition.Node = node
		condition.Dead = p.Dead[node]
		s.setCondition(c, condition)
	}
	for _, results := range p.Checks {
		_ = s.backendsChecked(c, results) // the service has changed since, so the node checks it again
	}
	return s.View()
}
