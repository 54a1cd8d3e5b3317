package policydiff

import (
	"encoding/binary"
	"iter"
	"math/bits"
	"slices"
)

const wordBits = 64

// Set has indexes of [Result.Parties], as bits. All sets of one result have the same length.
type Set []uint64

func newSet(parties int, members ...int) Set {
	s := make(Set, (parties+wordBits-1)/wordBits)
	s.add(members...)
	return s
}

func (s Set) add(members ...int) {
	for _, i := range members {
		s[i/wordBits] |= 1 << (i % wordBits)
	}
}

// Has reports whether a party is in the set.
func (s Set) Has(i int) bool { return s[i/wordBits]&(1<<(i%wordBits)) != 0 }

// Len returns the number of parties.
func (s Set) Len() (n int) {
	for _, w := range s {
		n += bits.OnesCount64(w)
	}
	return n
}

// All yields the parties, ascending.
func (s Set) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, w := range s {
			for ; w != 0; w &= w - 1 {
				if !yield(i*wordBits + bits.TrailingZeros64(w)) {
					return
				}
			}
		}
	}
}

// first returns the lowest member, or -1.
func (s Set) first() int {
	for i := range s.All() {
		return i
	}
	return -1
}

// overlap reports whether some members of s are in o, and whether some are not.
func (s Set) overlap(o Set) (inside, outside bool) {
	var in, out uint64
	for i, w := range s {
		in |= w & o[i]
		out |= w &^ o[i]
	}
	return in != 0, out != 0
}

func (s Set) and(o Set) Set {
	out := slices.Clone(s)
	for i := range out {
		out[i] &= o[i]
	}
	return out
}

func (s Set) minus(o Set) Set {
	out := slices.Clone(s)
	for i := range out {
		out[i] &^= o[i]
	}
	return out
}

// with adds the members of o to s, and returns the result. Either may be nil. Like append, it may change s.
func (s Set) with(o Set) Set {
	if s == nil {
		return slices.Clone(o)
	}
	for i := range o {
		s[i] |= o[i]
	}
	return s
}

func (s Set) key() string {
	var b []byte
	for _, w := range s {
		b = binary.AppendUvarint(b, w)
	}
	return string(b)
}
