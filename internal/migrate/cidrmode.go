package migrate

import "strings"

// ciliumCIDRFields are the fields in which Cilium's policies name CIDRs.
var ciliumCIDRFields = []string{"toCIDR", "toCIDRSet", "fromCIDR", "fromCIDRSet"}

// keepCIDRMeaning lets CIDRs match nodes only if they do so in Cilium, and reports what no mode of varve keeps.
func (t *translation) keepCIDRMeaning() {
	const path, mode = "policyCIDRMatchMode", "cilium"
	if !t.found {
		return
	}
	modes := text(t.carried[path])
	matchesPods := strings.Contains(modes, "pods")
	if matchesPods {
		cause := t.lines[t.causes[path][0]]
		t.add(cause.with(Lacks, "with pods, only an ipBlock matches pods in varve, and no CIDR of Cilium's kinds does; "+
			"if such a CIDR contains pods, select them with toEndpoints or fromEndpoints"), ciliumCIDRFields)
	}
	line := Line{Source: impliedSource, Subject: path}
	switch {
	case strings.Contains(modes, "nodes"):
	case t.isUndecided(path):
		t.add(line.with(Unknown,
			"it has a variable; unless that is nodes, add the word "+mode+", or deny rules and ipBlocks begin to match nodes"), nil)
	default:
		t.carried[path] = mode
		if matchesPods {
			t.carried[path] = []any{"pods", mode}
		}
		t.add(line.with(Carries, "with the word "+mode+", so that no CIDR matches a node; without it, deny rules and ipBlocks do"), nil)
	}
}
