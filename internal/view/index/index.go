// Package serviceindex finds the few services that have some property. From one View to the next it looks only at those
// that have changed.
package serviceindex

import (
	"cmp"
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// Index remembers which services match. It is not safe for concurrent use.
type Index struct {
	match   func(*fsm.Service) bool
	seen    fsm.View
	matches map[fsm.ServiceRef]*fsm.Service
}

// New returns an Index. The result of match may depend only on the service.
func New(match func(*fsm.Service) bool) *Index {
	return &Index{match: match, matches: map[fsm.ServiceRef]*fsm.Service{}}
}

// In returns the matching services of a view, sorted by namespace and name.
func (x *Index) In(view fsm.View) []*fsm.Service {
	changes, known := view.ChangesSince(x.seen)
	if !known {
		clear(x.matches)
		for s := range view.Services() {
			if x.match(s) {
				x.matches[s.Ref] = s
			}
		}
	}
	for _, c := range changes {
		if c.Kind != fsm.ChangeService {
			continue
		}
		if s, ok := view.Service(c.Service()); ok && x.match(s) {
			x.matches[s.Ref] = s
		} else {
			delete(x.matches, c.Service())
		}
	}
	x.seen = view
	return slices.SortedFunc(maps.Values(x.matches), func(a, b *fsm.Service) int {
		return cmp.Or(cmp.Compare(a.Ref.Namespace, b.Ref.Namespace), cmp.Compare(a.Ref.Name, b.Ref.Name))
	})
}
