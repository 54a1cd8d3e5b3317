package vip

import (
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// ExistingFirst returns objects in the order in which they are stored together: those that exist, and then the new ones.
// So no new pool overlaps one that is about to shrink.
func ExistingFirst(sets []*eventpb.EdgeSet, exists func(*eventpb.EdgeSet) bool) []*eventpb.EdgeSet {
	var old, added []*eventpb.EdgeSet
	for _, set := range sets {
		if exists(set) {
			old = append(old, set)
		} else {
			added = append(added, set)
		}
	}
	return slices.Concat(old, added)
}
