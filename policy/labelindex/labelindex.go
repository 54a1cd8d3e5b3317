// Package labelindex finds the sets of labels that a selector matches, without testing every set.
package labelindex

import (
	"iter"
	"slices"

	"github.com/varve-net/varve/policy"
)

// scans is how many selectors are tested against every set before the index is made. Making it costs about as much.
const scans = 16

// Index has sets of labels. It is not safe for concurrent use.
type Index struct {
	sets    []policy.Labels
	asked   int
	byLabel map[policy.Label][]int // positions in sets, ascending; nil before scans selectors were tested
}

// New returns the index of some sets. The caller must not change them afterwards.
func New(sets []policy.Labels) *Index { return &Index{sets: sets} }

// Matching yields the positions of the sets that a selector matches, ascending.
func (x *Index) Matching(s *policy.Selector) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range x.candidates(s) {
			if s.Matches(x.sets[i]) && !yield(i) {
				return
			}
		}
	}
}

// candidates yields the positions of the sets that fulfil the selector's rarest In requirement, or of all sets.
func (x *Index) candidates(s *policy.Selector) iter.Seq[int] {
	x.asked++
	if x.asked > scans {
		if lists, ok := x.rarest(s); ok {
			if len(lists) == 1 {
				return slices.Values(lists[0])
			}
			all := slices.Concat(lists...)
			slices.Sort(all)
			return slices.Values(slices.Compact(all))
		}
	}
	return func(yield func(int) bool) {
		for i := range x.sets {
			if !yield(i) {
				return
			}
		}
	}
}

// rarest returns the sets for each value of the In requirement that the fewest sets fulfil; false if there is none.
func (x *Index) rarest(s *policy.Selector) (best [][]int, ok bool) {
	if x.byLabel == nil {
		x.byLabel = make(map[policy.Label][]int)
		for i, set := range x.sets {
			for _, l := range set {
				x.byLabel[l] = append(x.byLabel[l], i)
			}
		}
	}
	fewest := 0
	s.InRequirements(func(source, key string, values []string) bool {
		lists, size := make([][]int, len(values)), 0
		for i, v := range values {
			lists[i] = x.byLabel[policy.Label{Source: source, Key: key, Value: v}]
			size += len(lists[i])
		}
		if !ok || size < fewest {
			best, fewest, ok = lists, size, true
		}
		return true
	})
	return best, ok
}
