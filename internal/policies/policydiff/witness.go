package policydiff

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// maxWitnesses limits the stand-ins that are tried for one selector.
const maxWitnesses = 256

// The two ends of a statement.
const (
	subjectEnd = iota
	peerEnd
)

// surroundings has the selectors of other rules that matter for one end of a statement.
type surroundings struct {
	// repeating select those for whom the other side says the same.
	repeating []*selector
	// hiding belong to rules that may take the statement's effect away. exact are those of them that may also give it one.
	hiding, exact table[*selector, *selector]
}

// witnesses returns stand-ins that x matches on a side, the simplest first. Take any pod or node that x matches, and
// no repeating selector. Then there is a witness that matches no hiding selector which the pod does not match, and each
// exact one that it does. So if the statement has an effect for the pod, it has one for the witness.
//
// It begins with just the labels that x needs, and adds those that break a hiding selector or meet an exact one.
// complete is false if that takes too many stand-ins.
func (s *standIns) witnesses(x *selector, side, end int, around *surroundings) (found []Peer, complete bool) {
	remote := opposite(hasLabel(policy.KeyCluster, s.in.Cluster))
	queue, seen := []requirements{x.reqs}, map[string]bool{}
	if end == peerEnd && x.target == pods {
		queue = append(queue, append(slices.Clip(x.reqs), remote))
	}
	for _, y := range s.relabelled(x, side) {
		queue = append(queue, y.reqs)
	}
	for len(queue) > 0 {
		next := queue[0]
		queue = queue[1:]
		for labels := range s.choices(x.target, next).combinations {
			key := braces(labels)
			if seen[key] {
				continue
			}
			seen[key] = true
			if len(seen) > cmp.Or(s.in.witnesses, maxWitnesses) {
				return found, false
			}
			p := s.party(x.target, labels)
			if !x.matches(p.Forms[side]) || (end == subjectEnd && p.Forms[side].Remote) {
				continue
			}
			own := slices.Concat(x.reqs, hasLabels(labels))
			if p.Forms[side].Remote {
				own = append(own, remote)
			}
			matching := func(all []*selector, forms ...*Form) []*selector {
				return slices.DeleteFunc(slices.Clone(all), func(y *selector) bool {
					return y.target != x.target || !slices.ContainsFunc(forms, y.matches)
				})
			}
			if repeating := matching(around.repeating, p.Forms[1-side]); len(repeating) > 0 {
				// A pod must escape from all of them, so it is enough to follow the one with the fewest ways out.
				y := slices.MinFunc(repeating, func(a, b *selector) int { return len(breaking(nil, a)) - len(breaking(nil, b)) })
				queue = append(breaking(own, y), queue...)
				continue
			}
			if p.Name != "" {
				found = append(found, p)
			}
			queue = append(queue, breaking(own, matching(around.hiding.values, p.Forms[:]...)...)...)
			for _, y := range around.exact.values {
				if y.target == x.target && !every(p.Forms[:], y.matches) {
					queue = append(queue, slices.Concat(own, slices.DeleteFunc(slices.Clone(y.reqs), isNegative)))
				}
			}
		}
	}
	return found, true
}

// breaking returns own with one more requirement, for each label that breaks one of some selectors.
func breaking(own requirements, selectors ...*selector) (all []requirements) {
	var labels table[string, *eventpb.Requirement]
	for _, y := range selectors {
		for _, r := range y.reqs {
			if isNegative(r) {
				labels.add(fmt.Sprint(r.Key, r.Values), r)
			}
		}
	}
	for _, r := range labels.values {
		all = append(all, append(slices.Clip(own), opposite(r)))
	}
	return all
}
