package policy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file is about parts of a policy that the API server takes, and that have no effect.

// prune removes a field from a mapping, and so from the manifest that the log stores. Older releases would refuse
// the manifest with it.
func (w *walker) prune(v *value, key string) {
	v.fields = slices.DeleteFunc(v.fields, func(f field) bool { return f.key == key })
	w.pruned = true
}

// pruneInert removes the fields that a schema lacks and that cannot change a verdict.
func (w *walker) pruneInert(v *value, path string, s schema) {
	for i := len(v.fields) - 1; i >= 0; i-- {
		f := v.fields[i]
		_, known := s.unsupported[f.key]
		isRequires := known && strings.HasSuffix(f.key, "Requires")
		isDescription := f.key == "description" && f.val.kind == kindString
		switch {
		case isRequires && f.val.kind == kindList && len(f.val.items) == 0: // all that the CRD admits
			w.prune(v, f.key)
		// If nothing else is in the mapping, a dash is probably misplaced. An empty rule or selector may allow everything.
		case isDescription && len(v.fields) > 1 && !slices.Contains(s.fields, f.key):
			w.warn(f.line, fieldPath(path, f.key), "no such field here, so it is left out",
				"move it to an annotation, or to spec.description of a Cilium policy")
			w.prune(v, f.key)
		}
	}
}

// portNameSchema is the pattern for the names of ports in Cilium's CRDs. It has no limit on the length.
var portNameSchema = regexp.MustCompile(`^([a-zA-Z0-9]-?)*[a-zA-Z](-?[a-zA-Z0-9])*$`)

func (w *walker) warnOfPortName(line int, path, name string) {
	w.warn(line, path, fmt.Sprintf("matches nothing: no pod can have a port named %.80q", name),
		"write at most 15 of a-z, 0-9 and single '-', with at least one letter")
}

// fitsDNS reports whether the log can store a selector, and warns if not. DNS has no name that is so long.
func (w *walker) fitsDNS(s FQDNSelector, line int, path string) bool {
	if len(s.text) > maxFQDN {
		w.warn(line, path, "matches nothing: a DNS name has at most 253 characters", "shorten it")
	}
	return len(s.text) <= maxFQDN
}
