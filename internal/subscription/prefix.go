package subscription

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// folder says which streams the log has below a first part.
type folder struct {
	seconds string // the possible second parts; empty: any
	parts   int    // at most; 0: any number
}

var folders = map[string]folder{
	"assertion": {parts: 3}, "backends": {parts: 3}, "backup": {parts: 2}, "checks": {parts: 3}, "clustermesh": {parts: 2},
	"condition": {parts: 2}, "credential": {parts: 2}, "dns": {parts: 3}, "encryption": {parts: 2}, "endpoint": {parts: 3},
	"export": {parts: 3}, "group": {}, "namespace": {parts: 2}, "node": {parts: 2}, "note": {}, "restore": {parts: 2},
	"service": {parts: 3}, "session": {},

	"cluster": {"addresses ca corrections keys policy recovery settings time upgrade", 2},
	"edge":    {"bgp-advertisement bgp-cluster bgp-override bgp-peer l2 pool", 3},
	"policy":  {"anp banp ccg ccnp clnp cnp np", 4},
}

// CheckPrefix returns an error if no stream can have a name, or be below it.
func CheckPrefix(prefix string) error {
	parts := strings.Split(strings.TrimSuffix(prefix, "/"), "/")
	f, exists := folders[parts[0]]
	seconds := strings.Fields(f.seconds)
	if parts[0] == "policy" && len(parts) > 1 && !slices.Contains([]string{"cnp", "np"}, parts[1]) {
		f.parts-- // it has no namespace
	}
	isPattern := func(part string) bool {
		return slices.Contains([]string{"*", ">"}, part) || (f.parts > 0 && strings.Contains(part, "*"))
	}
	isBlank := func(part string) bool { return f.parts > 0 && (part == "" || part != strings.TrimSpace(part)) }
	switch {
	case prefix == "":
	case !exists:
		names := strings.Join(slices.Sorted(maps.Keys(folders)), ", ")
		return fmt.Errorf("%.80q: no stream begins so; the first part is one of %s", prefix, names)
	case len(parts) > 1 && len(seconds) > 0 && !slices.Contains(seconds, parts[1]):
		return fmt.Errorf("%.80q: no stream begins so; %s/ is followed by one of %s", prefix, parts[0], strings.Join(seconds, ", "))
	case f.parts > 0 && strings.Count(prefix, "/") >= f.parts:
		return fmt.Errorf("%.80q: no stream begins so; such a name has at most %d parts, and no slash at its end", prefix, f.parts)
	case slices.ContainsFunc(parts, isPattern), slices.ContainsFunc(parts, isBlank):
		return fmt.Errorf("%.80q: no stream begins so; give whole parts without wildcards or spaces, such as policy/np/shop", prefix)
	}
	return nil
}
