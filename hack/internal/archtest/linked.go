package archtest

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

// Programs are the packages of the binaries that users run.
var Programs = []string{Module + "/cmd/varve", Module + "/cmd/varve-cni", Module + "/cmd/varve-bgp"}

// A Ban keeps packages out of [Programs]. It also holds for the imports of other modules.
type Ban struct {
	Prefixes []string // a package is banned if its import path begins with one of them
	Except   []string // packages that may import them all the same
	Reason   string
}

// Banned is what [Programs] may not be built from.
var Banned = []Ban{
	{
		Prefixes: []string{"github.com/osrg/gobgp/", Module + "/internal/bgp/speaker"},
		Except:   []string{Module + "/cmd/varve-bgp"},
		Reason:   "GoBGP takes memory as soon as it is linked, and nodes without BGP must not pay for it",
	},
	{
		Prefixes: []string{Module + "/internal/testkit/", "net/http/httptest", "pgregory.net/rapid", "github.com/google/go-cmp", "testing/"},
		Reason: "users must not get test code or ways to inject faults; " +
			"what the demo shares with tests is in internal/x/netns and internal/demo",
	},
	{
		Prefixes: []string{"testing"},
		// Raft has its test kit in ordinary files, without a build tag. The linker keeps only testing.init.
		Except: []string{"github.com/hashicorp/raft"},
		Reason: "users must not get test code",
	},
}

// Graph has the imports of packages, by import path.
type Graph map[string][]string

// ListGraph asks the go command for the packages, and for all that they import, directly or through others.
func ListGraph(ctx context.Context, packages ...string) (Graph, error) {
	var stderr strings.Builder
	args := append([]string{"list", "-deps", "-f", `{{.ImportPath}} {{join .Imports " "}}`}, packages...)
	list := exec.CommandContext(ctx, "go", args...)
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", list, err, &stderr)
	}
	graph := Graph{}
	for line := range strings.Lines(string(out)) {
		paths := strings.Fields(line)
		graph[paths[0]] = paths[1:]
	}
	return graph, nil
}

// Check returns all imports of banned packages, sorted, each with the reason. It leaves out imports by packages
// that the same ban covers.
func (g Graph) Check(bans []Ban) []string {
	var breaches []string
	for _, ban := range bans {
		for pkg, imports := range g {
			if ban.covers(pkg) || slices.Contains(ban.Except, pkg) {
				continue
			}
			for _, imported := range imports {
				if ban.covers(imported) {
					breaches = append(breaches, fmt.Sprintf("%s: imports %s: %s", pkg, imported, ban.Reason))
				}
			}
		}
	}
	slices.Sort(breaches)
	return breaches
}

func (b Ban) covers(pkg string) bool {
	return slices.ContainsFunc(b.Prefixes, func(prefix string) bool { return strings.HasPrefix(pkg, prefix) })
}
