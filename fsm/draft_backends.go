package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// WithBackends returns a draft of v in which whole lists of backends replace those with their names, and which lacks the
// endpoints in gone. Policies that name a service follow its backends. If v is a draft, its facts stay. An invalid list
// is left out, and the error names it.
func (v View) WithBackends(lists []*eventpb.BackendsChanged, gone []EndpointRef) (View, error) {
	s := v.draftOf(v.tables())
	c := &change{now: s.timeNS}
	for _, ref := range gone {
		if cell, ok := s.endpointCell(ref); ok {
			s.removeEndpoint(c, cell.key, &cell.row)
		}
	}
	var invalid error
	for _, whole := range lists {
		diff := v.BackendsDiff(whole)
		if diff == nil {
			continue
		}
		ref := BackendsRef{whole.GetRef().GetNamespace(), whole.GetRef().GetName()}
		if old, ok := v.BackendList(ref); ok && old.Service != whole.Service {
			s.removeList(ref)
		}
		if err := s.backendsChanged(c, diff); err != nil {
			invalid = errors.Join(invalid, fmt.Errorf("backends %s: %w", ref, err))
			continue
		}
		s.reviveNodes(c, diff.Changed)
	}
	return s.View(), invalid
}

// reviveNodes ends the death of each node on which a backend has become ready. Without a leader nobody else would.
func (s *State) reviveNodes(c *change, changed []*eventpb.Backend) {
	for _, old := range slices.Collect(all(s.conditions)) {
		isReadyThere := func(b *eventpb.Backend) bool { return b.Ready && b.Node == old.Node }
		if old.Dead && slices.ContainsFunc(changed, isReadyThere) {
			next := *old
			next.Dead = false
			s.setCondition(c, next)
		}
	}
}
