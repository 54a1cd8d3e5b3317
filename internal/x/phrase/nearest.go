package phrase

import (
	"iter"
	"math"
	"slices"
	"strings"
)

// This file suggests what somebody may have meant by a name that does not exist.

const (
	// maxSuggestions is how many names a hint has at most.
	maxSuggestions = 3
	// maxLength is the longest text that is compared, in bytes. No name is longer.
	maxLength = 256
	// far is the cost of two words that are not alike.
	far = math.MaxInt16
)

// Hint returns "; did you mean A or B?" with the known names that are nearest to name, or "" if none is near. It belongs at
// the end of an error. The result does not depend on the order of known.
//
// A name may have qualifiers, as in KIND/NAMESPACE/NAME or node:NAME. Its last word must be near: it differs in case or by a few
// letters, or one word begins with the other. The qualifiers only choose among such names.
func Hint(name string, known iter.Seq[string]) string {
	qualifiers, word := split(name)
	var best []string
	lowest := far
	for candidate := range known {
		others, other := split(candidate)
		cost := wordCost(word, other)
		if cost == far || candidate == name {
			continue
		}
		for q := range strings.FieldsFuncSeq(qualifiers, endsQualifier) {
			cost += qualifierCost(q, others)
		}
		if cost < lowest {
			lowest, best = cost, best[:0]
		}
		if i, found := slices.BinarySearch(best, candidate); cost == lowest && !found && i < maxSuggestions {
			best = slices.Insert(best[:min(len(best), maxSuggestions-1)], i, candidate)
		}
	}
	if len(best) == 0 {
		return ""
	}
	return "; did you mean " + strings.Join(best, " or ") + "?"
}

// Names returns the name of each row, for [Hint].
func Names[T any](rows iter.Seq[T], name func(T) string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for row := range rows {
			if !yield(name(row)) {
				return
			}
		}
	}
}

func endsQualifier(r rune) bool { return r == '/' || r == ':' }

func split(name string) (qualifiers, word string) {
	i := strings.LastIndexFunc(name, endsQualifier)
	return name[:max(i, 0)], name[i+1:]
}

// wordCost is 0 for words that differ only in case, and far for those that are not alike. A typing mistake costs 2.
func wordCost(typed, known string) int {
	typed, known = strings.ToLower(typed), strings.ToLower(known)
	mistakes := min(3, max(1, len(typed)/3))
	if max(len(typed)-len(known), len(known)-len(typed)) <= mistakes {
		d := Distance(typed, known)
		if d == 2 && isSwapped(typed, known) {
			d = 1
		}
		if d <= mistakes && d < len(typed) {
			return 2 * d
		}
	}
	// The name of a pod begins with that of its workload.
	if min(len(typed), len(known)) >= 2 && (strings.HasPrefix(known, typed) || strings.HasPrefix(typed, known)) {
		return 3
	}
	return far
}

// qualifierCost is 0 if a known name has the typed qualifier, 1 if it has one that is alike, and else 2.
func qualifierCost(typed, known string) int {
	cost := 2
	for q := range strings.FieldsFuncSeq(known, endsQualifier) {
		if c := wordCost(typed, q); c != far {
			cost = min(cost, c, 1)
		}
	}
	return cost
}

// isSwapped reports whether two words are the same but for the order of two neighbouring letters.
func isSwapped(a, b string) bool {
	for i := range min(len(a), len(b)) - 1 {
		if a[i] != b[i] {
			return a[i] == b[i+1] && a[i+1] == b[i] && a[i+2:] == b[i+2:]
		}
	}
	return false
}

// Distance returns the Levenshtein distance of two texts in bytes, or 256 if one is longer than that.
func Distance(a, b string) int {
	if len(a) > maxLength || len(b) > maxLength {
		return maxLength
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
