package archtest

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Level is a place in [Order].
type Level struct {
	Folder string
	// Apart says why a subfolder does not stand with its top-level folder. It is empty for a top-level folder.
	Apart string
}

// Order has the top-level folders, the lowest first. A package may import only from its own level and from earlier ones,
// so the folders form no cycle.
//
// The subfolders of internal are levels. Some others lie below the folder whose subject they share, but have another level.
// Releases have promised their import paths. Moving their code would not help: a package that forwards from the old path has
// the same imports.
var Order = []Level{
	{Folder: "internal"},
	{Folder: "log"},
	{Folder: "policy"},
	{"bpf/abi", "the model uses its constants, and the loader returns values of the model"},
	{"api/findingpb", "verdicts and evidence are made of the findings that the API returns"},
	{"internal/model", "it describes events, policies and rows"},
	{Folder: "bpf"},
	{Folder: "fsm"},
	{"internal/view", "it reads an fsm.View"},
	{"policy/advise", "it compares a policy with the state, and its functions take an fsm.View"},
	{"log/raftlog", "it applies committed events to the state, and its methods return an fsm.View"},
	{Folder: "service"},
	{Folder: "ipsec"},
	{Folder: "projections"},
	{Folder: "verdict"},
	{Folder: "past"},
	{"cluster/trust", "clients of the API check certificates too, and nodes call each other with that client"},
	{Folder: "api"},
	{Folder: "flows"},
	{"internal/feature", "it has whole features that agents and commands share"},
	{Folder: "cluster"},
	{Folder: "dataplane"},
	{"policy/policytest", "it judges a policy with the real state, tables and BPF programs"},
	{Folder: "endpoint"},
	{Folder: "audit"},
	{Folder: "traffic"},
	{Folder: "metrics"},
	{Folder: "integrations"},
	{Folder: "server"},
	{Folder: "dns"},
	{Folder: "l7"},
	{"internal/proxy/process", "it is the process that runs the proxies of both dns and l7"},
	{Folder: "bugtool"},
	{Folder: "ui"},
	{Folder: "deploy"},
	{Folder: "agent"},
	{Folder: "cmd"},
	{Folder: "examples"},
	{"internal/testkit", "tests of every level use it"},
	{Folder: "hack"},
	{Folder: "test"},
}

// levelOf returns the index of the longest folder that contains a package, or -1.
func levelOf(order []Level, pkg string) int {
	best := -1
	for i, l := range order {
		if within(pkg, l.Folder) && (best < 0 || len(l.Folder) > len(order[best].Folder)) {
			best = i
		}
	}
	return best
}

func within(pkg, folder string) bool { return pkg == folder || strings.HasPrefix(pkg, folder+"/") }

// CheckOrder returns the imports that point upwards in an order, and the packages that it lacks, sorted.
func (im Imports) CheckOrder(order []Level) (breaches []string) {
	for pkg := range im {
		own := levelOf(order, pkg)
		if own < 0 {
			breaches = append(breaches, fmt.Sprintf("%s: has no level; add its top-level folder to Order", pkg))
			continue
		}
		for reached, via := range im.reach(pkg) {
			if to := levelOf(order, reached); to > own {
				breaches = append(breaches, fmt.Sprintf("%s: %s is above %s; move what both need to the lower one",
					strings.Join(via, " -> "), order[to].Folder, order[own].Folder))
			}
		}
	}
	slices.Sort(breaches)
	return breaches
}

// CheckUsers returns the packages in internal whose users all lie in one top-level folder, sorted. Test kits stay together,
// and so do the packages of one feature.
func (im Imports) CheckUsers() (breaches []string) {
	users := map[string]map[string]bool{} // top-level folders, by package or feature
	for pkg, imports := range im {
		if unit := unitOf(pkg); unit != "" && users[unit] == nil {
			users[unit] = map[string]bool{}
		}
		for _, i := range imports {
			if unit := unitOf(strings.TrimPrefix(i.Path, Module+"/")); unit != "" && unit != unitOf(pkg) {
				if users[unit] == nil {
					users[unit] = map[string]bool{}
				}
				top, _, _ := strings.Cut(pkg, "/")
				users[unit][cmp.Or(unitOf(pkg), top)] = true
			}
		}
	}
	for unit, of := range users {
		if len(of) < 2 {
			breaches = append(breaches, fmt.Sprintf("%s: only %q use it; move it below its user", unit, slices.Collect(maps.Keys(of))))
		}
	}
	slices.Sort(breaches)
	return breaches
}

var unit = regexp.MustCompile(`^internal/((model|view|feature)/)?\w+`)

// unitOf returns the folder directly below a level of internal that has a package; "" for test kits and other packages.
func unitOf(pkg string) string {
	if within(pkg, "internal/testkit") {
		return ""
	}
	return unit.FindString(pkg)
}
