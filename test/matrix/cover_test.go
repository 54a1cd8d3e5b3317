package matrix

import (
	"math/bits"
	"slices"
	"testing"
)

// cover returns few of the candidates, which together have every tuple of strength values that any
// candidate has: a covering array. It begins with those of first that are candidates. The result depends only
// on the arguments.
func cover(candidates []combination, strength int, first ...combination) []combination {
	// A set of values is a number with one bit for each value.
	bit, masks := map[value]uint64{}, []uint64{}
	var ofDimension [dimensionCount]uint64
	for _, c := range candidates {
		for d, v := range c {
			if v != "" && bit[v] == 0 {
				if len(bit) == 64 {
					panic("a space has more than 64 values")
				}
				bit[v] = 1 << len(bit)
				ofDimension[d] |= bit[v]
			}
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	var used uint // the dimensions of the candidates' space
	for d, v := range candidates[0] {
		if v != "" {
			used |= 1 << d
		}
	}
	for chosen := range uint(1 << dimensionCount) {
		if chosen&^used == 0 && bits.OnesCount(chosen) == min(strength, bits.OnesCount(used)) {
			var mask uint64
			for d := range dimensionCount {
				mask |= ofDimension[d] * uint64(chosen>>d&1)
			}
			masks = append(masks, mask)
		}
	}
	sets := make([]uint64, len(candidates))
	for i, c := range candidates {
		for _, v := range c {
			sets[i] |= bit[v]
		}
	}

	var out []combination
	covered := map[uint64]bool{}
	take := func(i int) {
		out = append(out, candidates[i])
		for _, mask := range masks {
			covered[sets[i]&mask] = true
		}
	}
	// best returns the candidate with this tuple that has the most tuples that are not covered.
	best := func(tuple uint64) (index int) {
		most := 0
		for i, set := range sets {
			if set&tuple != tuple {
				continue
			}
			gain := 0
			for _, mask := range masks {
				if !covered[set&mask] {
					gain++
				}
			}
			if gain > most {
				index, most = i, gain
			}
		}
		return index
	}
	for _, c := range first {
		if i := slices.Index(candidates, c); i >= 0 {
			take(i)
		}
	}
	for _, mask := range masks {
		for _, set := range sets {
			if !covered[set&mask] {
				take(best(set & mask))
			}
		}
	}
	return out
}

// wantEveryPair checks that each pair of values that makes sense in a space is in one of the chosen combinations.
func wantEveryPair(t *testing.T, s space, chosen []combination) {
	t.Helper()
	pairs := func(of []combination) map[[2]value]bool {
		all := map[[2]value]bool{}
		for _, c := range of {
			values := slices.DeleteFunc(c[:], func(v value) bool { return v == "" })
			for i, a := range values {
				for _, b := range values[i+1:] {
					all[[2]value{a, b}] = true
				}
			}
		}
		return all
	}
	has := pairs(chosen)
	for pair := range pairs(s.combinations()) {
		if !has[pair] {
			t.Errorf("none of %d combinations has %v", len(chosen), pair)
		}
	}
}

func TestEveryPairIsCovered(t *testing.T) {
	t.Parallel()
	chosen, err := choose("", 2)
	if err != nil {
		t.Fatal(err)
	}
	wantEveryPair(t, shortFlows(), chosen)
	if again, _ := choose("", 2); !slices.Equal(chosen, again) {
		t.Error("a second run chooses other combinations")
	}
}
