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
//
// Dead machines never take the last backends of a service. The prober itself may be cut off, and would refuse the
// first connections after its return.
func (v View) WithProbes(p Probes) View {
	probed := v.withProbes(p, nil)
	spared := map[ServiceRef]bool{}
	for l := range v.BackendLists() {
		if ref := l.ServiceRef(); !probed.hasBackend(ref) && v.hasBackend(ref) {
			spared[ref] = true
		}
	}
	if len(spared) == 0 {
		return probed
	}
	return v.withProbes(p, spared)
}

// hasBackend reports whether a new connection to a service can get a backend.
func (v View) hasBackend(ref ServiceRef) bool {
	for _, b := range v.BackendsOf(ref) {
		if b.Usable() || b.Draining() {
			return true
		}
	}
	return false
}

func (v View) withProbes(p Probes, spared map[ServiceRef]bool) View {
	s := v.draftOf(v.tables())
	c := &change{now: s.timeNS}
	for _, node := range slices.Sorted(maps.Keys(p.Dead)) {
		condition := v.Condition(node)
		condition.Node = node
		condition.Dead = p.Dead[node]
		s.setConditionSparing(c, condition, spared)
	}
	for _, results := range p.Checks {
		_ = s.backendsChecked(c, results) // the service has changed since, so the node checks it again
	}
	return s.View()
}
