package policy

import (
	"iter"
	"slices"
)

// This file finds the sets of labels that a selector matches, without testing every set.

// scans is how many selectors are tested against every set before the index is made. Making it costs about as much.
const scans = 16

// LabelIndex has sets of labels. It is not safe for concurrent use.
type LabelIndex struct {
	sets    []Labels
	asked   int
	byLabel map[Label][]int // positions in sets, ascending; nil before scans selectors were tested
}

// NewLabelIndex returns the index of some sets. The caller must not change them afterwards.
func NewLabelIndex(sets []Labels) *LabelIndex { return &LabelIndex{sets: sets} }

// Matching yields the positions of the sets that a selector matches, ascending.
func (x *LabelIndex) Matching(s *Selector) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range x.candidates(s) {
			if s.Matches(x.sets[i]) && !yield(i) {
				return
			}
		}
	}
}

// candidates yields the positions of the sets that fulfil the selector's rarest In requirement, or of all sets.
func (x *LabelIndex) candidates(s *Selector) iter.Seq[int] {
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
func (x *LabelIndex) rarest(s *Selector) (best [][]int, ok bool) {
	if x.byLabel == nil {
		x.byLabel = make(map[Label][]int)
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
			lists[i] = x.byLabel[Label{Source: source, Key: key, Value: v}]
			size += len(lists[i])
		}
		if !ok || size < fewest {
			best, fewest, ok = lists, size, true
		}
		return true
	})
	return best, ok
}
