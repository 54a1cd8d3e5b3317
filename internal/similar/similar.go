// Package similar finds the names that somebody may have meant.
package similar

import (
	"cmp"
	"slices"
	"strings"
)

const (
	maxNames    = 3
	maxTypos    = 2
	maxCompared = 253 // bytes; no name is longer
)

// Names returns the few known names that are nearest to one that does not exist, the nearest first. A name may have a
// qualifier that ends with "/" or ":". Near are the same name with another qualifier, a name with few typos, and a name
// that begins with the given one.
func Names(given string, known []string) []string {
	if len(given) > maxCompared {
		return nil
	}
	qualifier, name := split(given)
	costs := map[string]int{}
	var near []string
	for _, k := range known {
		q, n := split(k)
		cost := distance(name, n)
		if cost > min(maxTypos, len(name)/2) {
			if name == "" || !strings.HasPrefix(n, name) {
				continue
			}
			cost = maxTypos + 1
		}
		if cost *= 2; q != qualifier {
			cost++
		}
		if _, twice := costs[k]; !twice && k != given {
			costs[k], near = cost, append(near, k)
		}
	}
	slices.SortFunc(near, func(a, b string) int { return cmp.Or(costs[a]-costs[b], strings.Compare(a, b)) })
	return near[:min(len(near), maxNames)]
}

// Hint returns the end of an error message that suggests [Names]: "; did you mean a or b?". It is "" if none is near.
func Hint(given string, known []string) string {
	near := Names(given, known)
	if len(near) == 0 {
		return ""
	}
	return "; did you mean " + strings.Join(near, " or ") + "?"
}

func split(s string) (qualifier, name string) {
	i := strings.LastIndexAny(s, "/:") + 1
	return s[:i], strings.ToLower(s[i:])
}

// distance counts the bytes to insert, remove, replace, or swap with a neighbour. Above maxTypos it is not exact.
func distance(a, b string) int { return within(a, b, maxTypos) }

func within(a, b string, limit int) int {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	switch {
	case a == "" || b == "":
		return len(a) + len(b)
	case limit == 0:
		return 1
	}
	best := min(within(a[1:], b, limit-1), within(a, b[1:], limit-1), within(a[1:], b[1:], limit-1))
	if len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0] {
		best = min(best, within(a[2:], b[2:], limit-1))
	}
	return 1 + best
}
