// Package archtest has the rules for which packages may import which others, with the reasons. Its test
// checks the whole repository (see ARCHITECTURE.md, "Arrows point one way").
package archtest

import (
	"cmp"
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Module is the import path of the repository's root.
const Module = "github.com/varve-net/varve"

// A Purity forbids imports to a set of packages.
type Purity struct {
	Package string // path in the module, without subfolders
	Forbid  map[string]string
}

// noWorld are the packages that a pure package may not import directly, with the reasons.
var noWorld = map[string]string{
	"time":         "a clock read while events are applied makes replicas differ; time enters as int64 nanoseconds in events",
	"os":           "files and the environment differ between nodes; what a pure package needs is an argument",
	"net":          "sockets are an effect, and net.IP has two forms of one address; use net/netip",
	"math/rand":    "the same events must give the same state everywhere; ids are hashes or are allocated in order",
	"math/rand/v2": "the same events must give the same state everywhere; ids are hashes or are allocated in order",
	"crypto/rand":  "the same events must give the same state everywhere; ids enter before append",
	"syscall":      "a system call is an effect and belongs into dataplane, bpf or raftlog",
	"os/exec":      "a process is an effect",
	"log":          "a pure package says nothing; it returns what happened",
	"log/slog":     "a pure package says nothing; it returns what happened",
}

// Pure lists the packages that only compute results, without side effects. The rules do not apply to *.pb.go
// and *_test.go.
var Pure = []Purity{
	{"log", noWorld},
	{"log/eventpb", noWorld},
	{"policy", noWorld},
	{"fsm", noWorld},
	{"projections", noWorld},
	{"ipsec", noWorld},
	{"service/clusterset", noWorld},
	{"verdict", noWorld},
	{"agent/internal/owners/placement", noWorld},
	{"bpf/abi", noWorld},
	{labelIndex, noWorld},
	{edgeObjects, noWorld},
	{phrases, noWorld},
	{selectors, noWorld},
	{isolation, noWorld},
	{targetPorts, noWorld},
	{nearestNames, noWorld},
	{"internal/bgp/plan", noWorld},
}

// Arrow forbids an import between packages of the module: packages in From may not import packages in To,
// neither directly nor through others.
type Arrow struct {
	From, To string // folders in the module, with their subfolders but without Except
	Except   []string
	Reason   string
}

// Forbidden are all forbidden imports.
var Forbidden = slices.Concat(
	only("log/eventpb", "the encoding of events must never depend on other packages"),
	only("log", "the log does not know what its events mean", "log/eventpb"),
	only("log/raftlog", "replication only passes entries to the state; it does not know what they cause", "log", "log/eventpb", "log/history", "fsm", "policy", "internal"),
	only("log/history", "the history only stores bytes", "log", "log/eventpb", "internal"),
	only("log/journal", "a journal only stores bytes that are not in the log yet", "internal"),
	only("policy", "this package only converts users' YAML to policies", "log/eventpb"),
	only("service", "this package only converts users' YAML to services", "log/eventpb", "log", "policy"),
	only(phrases, "the state imports it", "log/eventpb"),
	only(edgeObjects, "these objects are checked without a state", "log/eventpb", "log", "policy"),
	only("service/health", "health checks of backends need only the state, not BPF", "fsm", "policy", "log", "log/eventpb", "internal"),
	only("service/clusterset", "the rules for exported services must give the same result in every cluster", "fsm", "policy", "log", "log/eventpb"),
	only("fsm", "the state is computed only from the log", "log", "log/eventpb", "policy"),
	only("projections", "tables depend only on the state, not on the kernel", "fsm", "policy", "log", "log/eventpb", "bpf/abi"),
	only("ipsec", "the choice of keys depends only on the log and on key files", "fsm", "policy", "log", "log/eventpb"),
	only("verdict", "a verdict depends only on the state and the tables of a revision", "service/clusterset", "projections", "fsm", "policy", "log", "log/eventpb", "bpf/abi"),
	only("audit", "answers about the past need only records and states, with or without an agent", "verdict", "service/clusterset", "flows", "projections", "fsm", "policy", "log", "log/eventpb", "bpf/abi", "internal"),
	only("traffic", "the data for the web page needs only the flow record and the state", "flows", "verdict", "service/clusterset", "projections", "fsm", "policy", "log", "log/eventpb", "bpf/abi", "internal"),
	only("flows", "the flow record only stores flows", "bpf/abi", "log", "log/eventpb", "internal"),
	only("flows/explain", "explaining an event needs only the state and tables in force", "dataplane", "ipsec", "flows", "projections", "fsm", "policy", "log", "log/eventpb", "bpf", "bpf/abi", "internal"),
	only("bpf/abi", "layouts must match the C code, and depend on nothing in Go"),
	only("bpf", "programs are loaded without knowing what the tables mean", "bpf/abi", "internal"),
	only("dataplane", "the dataplane only writes tables into the kernel; it decides nothing", "ipsec", "projections", "fsm", "policy", "log", "log/eventpb", "bpf", "bpf/abi", "internal"),
	only("dataplane/dns", "these packages only forward to dns, so they may import what it imports", "dns", "dns/link", "dataplane", "ipsec", "projections", "fsm", "policy", "log", "log/eventpb", "log/journal", "bpf", "bpf/abi", "internal"),
	only("dns/link", "the messages between two processes must not depend on either of them", "log/eventpb", "bpf/abi", "internal"),
	only("dns", "the DNS proxy works without an agent: it knows the rules, but not the state from which they come", "dns/link", "dataplane", "ipsec", "projections", "fsm", "policy", "log", "log/eventpb", "log/journal", "bpf", "bpf/abi", "internal"),
	only("l7", "the HTTP proxy works without an agent, like the DNS proxy", "dns/link", "policy", "log/eventpb", "bpf", "bpf/abi", "internal"),
	only("past", "the past is computed only from the log, with or without an agent", "log", "log/eventpb", "log/history", "fsm", "policy", "projections", "bpf/abi", "internal"),
	only(nearestNames, "pure packages import it"),
	only(selectors, "pure packages import it"),
	only(targetPorts, "pure packages import it", "fsm", "policy", "log", "log/eventpb"),
	only(isolation, "pure packages import it", "policy", "log/eventpb"),
	only(labelIndex, "pure packages import it", "policy", "log/eventpb"),
	only("policy/advise", "advice compares a policy with a state", "fsm", "policy", "log", "log/eventpb"),
	only("policy/suggest", "suggestions depend only on the flows that the caller passes"),
	only("policy/policytest", "policy cases run with the real tables and programs, but without an agent", "dataplane", "ipsec", "projections", "fsm", "policy", "log", "log/eventpb", "bpf", "bpf/abi", "internal"),
	only("metrics", "other packages report to the metrics; the metrics call nobody", "dataplane", "ipsec", "flows", "projections", "fsm", "policy", "log", "log/eventpb", "log/raftlog", "log/history", "bpf", "bpf/abi", "internal"),
	only("endpoint", "this package needs the machine and the state, but not the API, so that any program that starts containers can use it", "dataplane", "ipsec", "projections", "fsm", "policy", "log", "log/eventpb", "bpf", "bpf/abi", "internal"),
	only("internal", "helpers and test kits may use the domain packages, but not the agent",
		"log", "log/eventpb", "log/raftlog", "log/history", "log/journal", "policy", "service", "fsm", "projections", "bpf/abi", "cluster", "cluster/trust", "api"),
	only(reader, "all packages read files in the same way, so the reader can depend on none of them"),
	only("internal/archive", "the archive is written by agents, and read without one",
		"past", "flows", "log", "log/eventpb", "log/history", "fsm", "policy", "projections", "bpf/abi", "internal"),
	only("server", "handlers translate between the API and the domain packages; changes to the machine go through interfaces that the agent implements", served...),
	only("dns/linkrpc", "agent and proxy are separate processes that call each other with the API's protocol",
		"dns/link", "api", "cluster/trust", "verdict", "service/clusterset", "projections", "fsm", "policy", "log", "log/eventpb", "bpf/abi", "internal"),
	only("dns/process", "the proxies must run without an agent", append([]string{"server", "dns", "dns/link", "dns/linkrpc", "l7", "metrics"}, served...)...),
	[]Arrow{
		{From: "", To: "agent", Except: []string{"agent", "cmd"}, Reason: "only the varve command may start the agent"},
		{From: "agent", To: "integrations/kubernetes", Reason: "the agent must work without Kubernetes: the varve command passes the follower as agent.Orchestrator"},
		{From: "", To: "dataplane/dns", Except: []string{"dataplane/dns"}, Reason: "these packages are only for programs of older releases; import dns"},
		{From: "", To: "test", Except: []string{"test"}, Reason: "nothing may depend on tests; code that several tests share belongs into internal"},
	},
	only("cluster/trust", "programs that are no nodes also check credentials", "internal"),
	only("cluster", "membership must work on a machine without BPF", "cluster/trust", "log", "log/eventpb", "log/raftlog", "log/history", "log/journal", "fsm", "policy", "internal"),
	only("cluster/member", "nodes call each other with the API's protocol, and do not depend on the rest of the agent",
		"api", "cluster", "cluster/trust", "log", "log/eventpb", "log/raftlog", "log/history", "log/journal", "fsm", "policy", "internal"),
	only("cluster/mesh", "the exchange between clusters needs only the state, and must work without BPF",
		"api", "cluster/trust", "log", "log/eventpb", "fsm", "policy", "service/clusterset", "internal"),
	only("integrations/cni", "runtimes start the plugin for each container, so it must be small and start fast", "internal"),
	only("integrations/containers", "listing the containers of runtimes must not depend on varve's state", "policy", "log/eventpb"),
	only("integrations/groups", "groups of machines come into force only through the log", "log", "log/eventpb", "fsm", "policy", "internal"),
	only("integrations/hubble", "answers to Hubble's clients need only the flow record and the state", "traffic", "flows", "verdict", "service/clusterset", "projections", "fsm", "policy", "log", "log/eventpb", "bpf/abi", "internal"),
	only("bugtool", "the archive must also work with an agent of another version, so it uses only the API and the machine", "api", "log", "log/eventpb", "cluster/trust", "internal"),
	only("integrations/monitoring", "rules and dashboards are files"),
	only("deploy", "the chart is files"),
	only("ui", "the web page uses only the API"),
	only("api", "other programs import this client, so it must not include the agent", "log", "log/eventpb", "cluster/trust", "internal"),
	only("integrations/kubernetes", "objects of Kubernetes come into force only through the log", "log", "log/eventpb", "fsm", "policy", "service", "service/clusterset", "internal"),
	[]Arrow{{From: "", To: "cmd", Except: []string{"cmd"}, Reason: "nothing may import the varve command"}},
)

// served are the packages that the API's handlers use.
var served = []string{
	"api", "audit", "bpf", "bpf/abi", "cluster", "cluster/member", "cluster/mesh", "cluster/trust", "dataplane", "endpoint", "flows", "flows/explain", "fsm", "integrations/hubble", "internal", "internal/archive", "ipsec",
	"log", "log/eventpb", "log/history", "log/journal", "log/raftlog", "past", "policy", "policy/advise", "policy/suggest", "projections", "service", "service/clusterset", "traffic", "verdict",
}

// folders are all folders that rules can name.
var folders = []string{
	"log/eventpb", "log/raftlog", "log/history", "log/journal", "log", "policy/advise", "policy/policytest", "policy/suggest", "policy", "service/clusterset", "service/health", "service", "fsm", "ipsec", "projections",
	"verdict", "audit", "traffic", "past", "flows/explain", "flows", "bpf/abi", "bpf", "dataplane/dns", "dataplane", "dns/process", "dns/linkrpc", "dns/link", "dns", "l7", "endpoint", "metrics", "server", "agent",
	"cluster/trust", "cluster/member", "cluster/mesh", "cluster", "api", "ui", "bugtool", "integrations/cni", "integrations/containers", "integrations/groups", "integrations/hubble", "integrations/kubernetes", "integrations/monitoring", "deploy", "cmd", "internal/archive", reader, labelIndex, edgeObjects, phrases, nearestNames, selectors, isolation, targetPorts, "internal", "test",
}

// reader is the folder that reads users' files. Every folder may import it.
const reader = "internal/input"

// labelIndex is a pure helper for selectors. Every folder may import it.
const labelIndex = "internal/labelindex"

// edgeObjects checks pools and the objects of L2 and BGP for the state. Every folder may import it.
const edgeObjects = "internal/edge"

// phrases has parts of the texts of rows and events. Every folder may import it.
const phrases = "internal/phrase"

// nearestNames suggests names for errors. Every folder may import it.
const nearestNames = "internal/nearest"

// selectors parses label selectors. Every folder may import it.
const selectors = "internal/selector"

// isolation says which rules refuse nothing without a default deny. Every folder may import it.
const isolation = "internal/isolation"

// targetPorts compares the ports of services with those of their backends. Every folder may import it.
const targetPorts = "internal/targetport"

// only forbids all imports in from, except of from itself, the helpers above and the allowed folders. An allowed folder does not
// include subfolders that are also in folders.
func only(from, reason string, allowed ...string) []Arrow {
	var arrows []Arrow
	for _, to := range folders {
		if to != from && to != reader && to != labelIndex && to != edgeObjects && to != phrases && to != nearestNames && to != selectors && to != isolation && to != targetPorts && !slices.Contains(allowed, to) {
			arrows = append(arrows, Arrow{From: from, To: to, Reason: reason})
		}
	}
	return arrows
}

// folderOf returns the longest path in folders that contains the package, or "".
func folderOf(pkg string) string {
	best := ""
	for _, f := range folders {
		if within(pkg, f) && len(f) > len(best) {
			best = f
		}
	}
	return best
}

// Imports has the imports of all packages in a module, by the package's folder; "" is the root. Tests and
// testdata are not included.
type Imports map[string][]Import

// Import is one import in one file.
type Import struct {
	File      string // relative to the root
	Path      string
	Generated bool // the file is *.pb.go
}

// Scan parses the imports of all Go files in a tree.
func Scan(root fs.FS) (Imports, error) {
	imports := Imports{}
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base := path.Base(name)
		if d.IsDir() {
			if name != "." && (strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || base == "testdata") {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(base, ".go") || strings.HasSuffix(base, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ImportsOnly)
		if err != nil {
			return err
		}
		dir := path.Dir(name)
		if dir == "." {
			dir = ""
		}
		if _, ok := imports[dir]; !ok {
			imports[dir] = nil
		}
		for _, spec := range file.Imports {
			p, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return fmt.Errorf("%s: import %s: %w", name, spec.Path.Value, err)
			}
			imports[dir] = append(imports[dir], Import{File: name, Path: p, Generated: strings.HasSuffix(base, ".pb.go")})
		}
		return nil
	})
	return imports, err
}

// Check returns all forbidden imports, sorted, each with its place and the reason.
func (im Imports) Check(pure []Purity, forbidden []Arrow) []string {
	var breaches []string
	for _, p := range pure {
		for _, i := range im[p.Package] {
			if reason, bad := p.Forbid[i.Path]; bad && !i.Generated {
				breaches = append(breaches, fmt.Sprintf("%s: imports %s: %s", i.File, i.Path, reason))
			}
		}
	}
	for pkg := range im {
		from := folderOf(pkg)
		for reached, via := range im.reach(pkg) {
			to := folderOf(reached)
			for _, a := range forbidden {
				if a.To != to || (a.From != "" && a.From != from) || slices.Contains(a.Except, from) {
					continue
				}
				breaches = append(breaches, fmt.Sprintf("%s: imports %s (%s): %s",
					cmp.Or(pkg, "."), reached, strings.Join(via, " -> "), a.Reason))
			}
		}
	}
	slices.Sort(breaches)
	return slices.Compact(breaches)
}

// reach returns all packages of the module that pkg imports, directly or through others, each with the chain
// of imports.
func (im Imports) reach(pkg string) map[string][]string {
	ways := map[string][]string{}
	var visit func(at string, way []string)
	visit = func(at string, way []string) {
		for _, i := range im[at] {
			next, inside := strings.CutPrefix(i.Path, Module+"/")
			if _, seen := ways[next]; !inside || seen || next == pkg {
				continue
			}
			ways[next] = append(slices.Clone(way), next)
			visit(next, ways[next])
		}
	}
	visit(pkg, []string{cmp.Or(pkg, ".")})
	return ways
}

// Packages lists the scanned packages, sorted.
func (im Imports) Packages() []string { return slices.Sorted(maps.Keys(im)) }
