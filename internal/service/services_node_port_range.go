package service

// This file finds the range in which services have node ports. An API server may allow any range. The programs
// look for a node port only inside this one, which saves all other packets two lookups.

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// nodePortRange contains the default range, and every node port that [Range.Follow] has seen. It never shrinks. The zero value
// has seen none.
type nodePortRange struct {
	First, Last uint16

	seen fsm.View
}

// Follow widens the range for the services of a view, and reports whether it has changed.
func (r *nodePortRange) Follow(view fsm.View) bool {
	first, last := cmp.Or(r.First, fsm.FirstNodePort), cmp.Or(r.Last, fsm.LastNodePort)
	changes, known := view.ChangesSince(r.seen)
	if !known || r.First == 0 {
		changes = slices.Collect(view.Rows(fsm.ChangeService))
	}
	for _, c := range changes {
		if c.Kind != fsm.ChangeService {
			continue
		}
		if service, ok := view.Service(c.Service()); ok {
			for _, p := range service.Set.Ports {
				if port := uint16(p.NodePort); port != 0 {
					first, last = min(first, port), max(last, port)
				}
			}
		}
	}
	changed := first != r.First || last != r.Last
	r.First, r.Last, r.seen = first, last, view
	return changed
}
