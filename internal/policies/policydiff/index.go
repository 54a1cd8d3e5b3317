package policydiff

import (
	"strings"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// podIndex finds the pods that a selector matches on one side, without trying all.
type podIndex struct {
	parties []Peer
	side    int
	pods    []int
	byLabel map[[2]string][]int // by key and value
	found   map[string][]int    // by selector
}

func newPodIndex(parties []Peer, side int) *podIndex {
	x := &podIndex{parties: parties, side: side, byLabel: map[[2]string][]int{}, found: map[string][]int{}}
	for i := range parties {
		if f := parties[i].Forms[side]; f.isPod() {
			x.pods = append(x.pods, i)
			for _, l := range f.Labels {
				key := [2]string{l.Key, l.Value}
				x.byLabel[key] = append(x.byLabel[key], i)
			}
		}
	}
	return x
}

// matching returns the pods that s matches. The caller must not change the result.
func (x *podIndex) matching(s *policy.Selector) []int {
	found, ok := x.found[s.String()]
	if ok {
		return found
	}
	candidates, fewest := [][]int{x.pods}, len(x.pods)
	for _, r := range s.PB().Requirements {
		if r.Operator != eventpb.Requirement_IN {
			continue
		}
		_, key, _ := strings.Cut(r.Key, ":")
		lists, n := make([][]int, len(r.Values)), 0
		for i, v := range r.Values {
			lists[i] = x.byLabel[[2]string{key, v}]
			n += len(lists[i])
		}
		if n < fewest {
			candidates, fewest = lists, n
		}
	}
	for _, list := range candidates {
		for _, i := range list {
			if s.Matches(x.parties[i].Forms[x.side].Labels) {
				found = append(found, i)
			}
		}
	}
	x.found[s.String()] = found
	return found
}
