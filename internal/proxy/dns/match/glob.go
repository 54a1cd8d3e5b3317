package match

import "strings"

// inAlphabet has the characters that a wildcard can match: [-a-zA-Z0-9_], in lower case.
var inAlphabet = func() (t [256]bool) {
	for _, b := range "-_0123456789abcdefghijklmnopqrstuvwxyz" {
		t[b] = true
	}
	return t
}()

func allInAlphabet(s []byte) bool {
	for _, b := range s {
		if !inAlphabet[b] {
			return false
		}
	}
	return true
}

// glob is a label with wildcards and literal text between them. The first and last literals are in the key of
// the table; glob has the rest, and the next node.
type glob struct {
	middle []string // literals between the first and the last wildcard
	to     uint32
}

// match returns whether rest matches: a label without its first and last literals.
func (g *glob) match(rest []byte) bool {
	for _, literal := range g.middle {
		// Taking the first occurrence is always enough.
		i := indexInAlphabet(rest, literal)
		if i < 0 {
			return false
		}
		rest = rest[i+len(literal):]
	}
	return allInAlphabet(rest)
}

// indexInAlphabet is like strings.Index, but all characters before the result must be in the alphabet.
func indexInAlphabet(s []byte, literal string) int {
	for i := 0; i+len(literal) <= len(s); i++ {
		if string(s[i:i+len(literal)]) == literal {
			return i
		}
		if !inAlphabet[s[i]] {
			return -1
		}
	}
	return -1
}

// shape has the lengths of a glob's first and last literals.
type shape struct{ first, last uint16 }

// viaGlob marks a parent node if the edge is the key of a glob.
const viaGlob uint32 = 1 << 31

// appendGlobKey appends the table's key for all globs with these first and last literals.
func appendGlobKey[T string | []byte](b []byte, first, last T) []byte {
	return append(append(append(b, first...), '*'), last...)
}

// splitGlob splits a label with at least one wildcard into its literals.
func splitGlob(label string) (first, last string, middle []string) {
	parts := strings.Split(label, "*")
	for _, p := range parts[1 : len(parts)-1] {
		if p != "" {
			middle = append(middle, p)
		}
	}
	return parts[0], parts[len(parts)-1], middle
}
