package archtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The folders that are no features. Each other folder in internal is one, and internal/kit counts as one.
var (
	Core    = []string{"api", "bpf", "cluster", "dataplane", "fsm", "log", "policy", "projections", "verdict"}
	Wiring  = []string{"cmd", "internal/agent", "internal/features", "internal/server"}
	Helpers = []string{"internal/x"}
	// Others are not a part of the binaries, or have only files for them.
	Others = []string{"deploy", "examples", "hack", "internal/testkit", "test"}
)

// folderOf returns the top-level folder of a package, or its folder in internal.
func folderOf(pkg string) string {
	top, rest, _ := strings.Cut(pkg, "/")
	if top != "internal" {
		return top
	}
	name, _, _ := strings.Cut(rest, "/")
	return top + "/" + name
}

func isFeature(folder string) bool {
	return strings.HasPrefix(folder, "internal/") && !slices.Contains(slices.Concat(Wiring, Helpers, Others), folder)
}

// CheckLayout returns the breaches of the three rules in ARCHITECTURE.md, sorted.
func (im Imports) CheckLayout() (breaches []string) {
	uses := map[string][]string{} // between features
	for pkg, imports := range im {
		from := folderOf(pkg)
		if !isFeature(from) && !slices.Contains(slices.Concat(Core, Wiring, Helpers, Others), from) {
			breaches = append(breaches, fmt.Sprintf("%s: is not in the core; move it to the folder of its feature in internal", pkg))
		}
		for _, i := range imports {
			imported, inside := strings.CutPrefix(i.Path, Module+"/")
			to := folderOf(imported)
			if !inside || to == from {
				continue
			}
			if rule := brokenRule(from, imported); rule != "" {
				breaches = append(breaches, fmt.Sprintf("%s: imports %s: %s", i.File, imported, rule))
			}
			if isFeature(from) && isFeature(to) {
				uses[from] = append(uses[from], to)
			}
		}
	}
	if circle := findCircle(uses); circle != nil {
		breaches = append(breaches, strings.Join(circle, " -> ")+": features must not form a cycle")
	}
	slices.Sort(breaches)
	return breaches
}

// brokenRule returns the rule that forbids a folder to import a package of another one, or "".
func brokenRule(from, imported string) string {
	to := folderOf(imported)
	belowRoot := imported != to && to != "internal/kit"
	switch {
	case slices.Contains(Helpers, from):
		return "helpers import only each other"
	case slices.Contains(Core, from) && !slices.Contains(Core, to) && !slices.Contains(Helpers, to):
		return "the core imports no feature"
	case slices.Contains(Wiring, to) && !slices.Contains(Wiring, from) && from != "test":
		return "nothing imports the wiring"
	case from == "internal/kit" && isFeature(to):
		return "the kit imports no feature"
	case isFeature(from) && isFeature(to) && belowRoot:
		return "a feature uses another one only through its root package"
	}
	return ""
}

// findCircle returns the nodes of one circle in a graph, with the first one again at the end; or nil.
func findCircle(graph map[string][]string) []string {
	cleared := map[string]bool{}
	var search func(via, next []string) []string
	search = func(via, next []string) []string {
		for _, node := range next {
			if i := slices.Index(via, node); i >= 0 {
				return append(via[i:], node)
			}
			if cleared[node] {
				continue
			}
			if circle := search(append(via, node), graph[node]); circle != nil {
				return circle
			}
			cleared[node] = true
		}
		return nil
	}
	return search(nil, slices.Sorted(maps.Keys(graph)))
}
