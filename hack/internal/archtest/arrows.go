package archtest

import (
	"slices"
	"strings"
)

// Sets of folders that many rules allow. Each includes the one before it.
const (
	// pureHelpers are the helpers that pure packages may use. All files are read with internal/x/input.
	pureHelpers = "internal/x/input internal/x/nearest internal/x/openapi internal/x/phrase internal/x/selector "
	events      = pureHelpers + "log log/eventpb "
	model       = events + "policy api/findingpb internal/model "
	state       = model + "fsm internal/view "
	tables      = state + "projections bpf/abi "
	verdicts    = tables + "verdict cluster/clusterset ipsec "
)

// Further sets of folders.
const (
	helpers = pureHelpers + "internal "
	kernel  = tables + helpers + "ipsec bpf dataplane "
	client  = events + helpers + "api api/findingpb cluster/trust "
	// member is what a node needs to take part in a cluster.
	member = state + client + "cluster log/raftlog log/history log/journal internal/feature "
)

// Forbidden are all forbidden imports.
var Forbidden = slices.Concat(
	only("internal", "helpers know nothing of varve's subject", pureHelpers),
	only("internal/x/input", "all packages read files in the same way, so the reader can depend on none of them", "internal/x/phrase"),
	only("internal/x/nearest", "pure packages import it", ""),
	only("internal/x/openapi", "pure packages import it", ""),
	only("internal/x/phrase", "pure packages import it", ""),
	only("internal/x/selector", "pure packages import it", ""),
	only("internal/model", "the model describes objects without a state", model+helpers+"bpf/abi"),
	only("internal/view", "these packages read a View, and know no node", tables+helpers),
	only("internal/feature", "agents and commands share these features, so they need no agent and no BPF",
		verdicts+client+"service past flows policy/suggest log/raftlog log/history"),
	only("log/eventpb", "the encoding of events must never depend on other packages", ""),
	only("api/findingpb", "pure packages import it", ""),
	only("log", "the log does not know what its events mean", events),
	only("log/raftlog", "replication only passes entries to the state; it does not know what they cause", state+helpers+"log/history"),
	only("log/history", "the history only stores bytes", events+helpers),
	only("log/journal", "a journal only stores bytes that are not in the log yet", helpers),
	only("policy", "this package only converts users' YAML to policies", pureHelpers+"log/eventpb"),
	only("policy/advise", "advice compares a policy with a state", state),
	only("policy/suggest", "suggestions depend only on the flows that the caller passes", pureHelpers),
	only("policy/policytest", "policy cases run with the real tables and programs, but without an agent", kernel),
	only("service", "this package only converts users' YAML to services", model),
	only("internal/service/health", "health checks of backends need only the state, not BPF", state+helpers),
	only("cluster/clusterset", "the rules for exported services must give the same result in every cluster", state),
	only("fsm", "the state is computed only from the log", model),
	only("projections", "tables depend only on the state, not on the kernel", tables),
	only("ipsec", "the choice of keys depends only on the log and on key files", state),
	only("verdict", "a verdict depends only on the state and the tables of a revision", verdicts),
	only("past", "the past is computed only from the log, with or without an agent", tables+helpers+"log/history"),
	only("audit", "answers about the past need only records and states, with or without an agent",
		verdicts+helpers+"flows internal/feature policy/suggest service"),
	only("traffic", "the data for the web page needs only the flow record and the state", verdicts+helpers+"flows"),
	only("flows", "the flow record only stores flows", events+helpers+"bpf/abi"),
	only("internal/flows/explain", "explaining an event needs only the state and tables in force", tables+helpers+"flows"),
	only("bpf/abi", "layouts must match the C code, and depend on nothing in Go", ""),
	only("bpf", "programs are loaded without knowing what the tables mean", helpers+"bpf/abi internal/model"),
	only("dataplane", "the dataplane only writes tables into the kernel; it decides nothing", kernel),
	only("internal/proxy/link", "the messages between two processes must not depend on either of them", helpers+"log/eventpb bpf/abi"),
	only("dns", "the DNS proxy works without an agent: it knows the rules, but not the state from which they come",
		kernel+"internal/proxy/link log/journal"),
	only("internal/proxy/linkrpc", "agent and proxy are separate processes that call each other with the API's protocol", verdicts+client+"internal/proxy/link"),
	only("internal/proxy/process", "the proxies must run without an agent and its API's handlers",
		verdicts+kernel+client+"dns internal/proxy/link internal/proxy/linkrpc l7 metrics internal/feature flows log/history log/journal log/raftlog"),
	only("l7", "the HTTP proxy works without an agent, like the DNS proxy", model+helpers+"internal/proxy/link bpf bpf/abi"),
	only("metrics", "other packages report to the metrics; the metrics call nobody", kernel+"flows log/raftlog log/history"),
	only("endpoint", "this package needs the state, but not the API, so that any program that starts containers can use it", tables+helpers),
	only("server", "handlers only translate, and need no Linux: the agent implements the interfaces that change the machine", served),
	only("cluster/trust", "programs that are no nodes also check credentials", helpers),
	only("cluster", "membership must work on a machine without BPF", state+helpers+"cluster/trust log/raftlog log/history log/journal"),
	only("cluster/member", "nodes call each other with the API's protocol, and do not depend on the rest of the agent", member),
	only("cluster/mesh", "the exchange between clusters needs only the state, and must work without BPF", state+client+"cluster/clusterset"),
	only("api", "other programs import this client, so it must not include the agent", client),
	only("bugtool", "the archive must also work with an agent of another version, so it uses only the API, exported files and the machine",
		tables+client+"flows past log/history"),
	only("internal/cni", "runtimes start the plugin for each container, so it must be small and start fast", helpers),
	only("internal/endpoint/containers", "listing the containers of runtimes must not depend on varve's state", pureHelpers+"policy log/eventpb"),
	only("internal/policies/groups", "groups of machines come into force only through the log", state+helpers),
	only("internal/hubble", "answers to Hubble's clients need only the flow record and the state", verdicts+helpers+"traffic flows"),
	only("internal/kubernetes", "objects of Kubernetes come into force only through the log",
		state+helpers+"service cluster/clusterset internal/feature"),
	only("internal/monitoring", "rules and dashboards are files", ""),
	only("deploy", "the chart is files", ""),
	only("ui", "the web page uses only the API", ""),
	only("examples", "users copy them, so they must not include the agent", client+verdicts),
	[]Arrow{
		{From: "", To: "agent", Except: []string{"agent", "cmd"}, Reason: "only the varve command may start the agent"},
		{
			From:   "agent",
			To:     "internal/kubernetes",
			Reason: "the agent must work without Kubernetes: the varve command passes the follower as orchestrator.Orchestrator",
		},
		{From: "", To: "cmd", Except: []string{"cmd"}, Reason: "nothing may import the varve command"},
		{
			From:   "",
			To:     "internal/testkit",
			Except: []string{"internal/testkit", "hack", "test"},
			Reason: "only tests and tools may use test kits",
		},
		{From: "", To: "hack", Except: []string{"hack"}, Reason: "nothing may depend on the tools of the Makefile"},
		{
			From:   "",
			To:     "test",
			Except: []string{"test"},
			Reason: "nothing may depend on tests; code that several tests share belongs into internal/testkit",
		},
	},
)

// served are the packages that the API's handlers use.
const served = verdicts + member + "audit cluster/member cluster/mesh endpoint flows " +
	"internal/flows/explain internal/hubble ipsec past policy/advise policy/suggest service traffic "

// folders are all folders that rules can name.
var folders = slices.Compact(slices.Sorted(strings.FieldsSeq(served + kernel +
	`agent bugtool cmd deploy dns internal/proxy/link internal/proxy/linkrpc internal/proxy/process examples hack internal/cni internal/endpoint/containers
	internal/policies/groups internal/kubernetes internal/monitoring internal/testkit l7 metrics
	policy/policytest server internal/service/health test ui`)))

// only forbids all imports in from, except of from itself and of the allowed folders, which are separated by spaces. An
// allowed folder does not include subfolders that are also in folders.
func only(from, reason, allowed string) []Arrow {
	var arrows []Arrow
	for _, to := range folders {
		if to != from && !slices.Contains(strings.Fields(allowed), to) {
			arrows = append(arrows, Arrow{From: from, To: to, Reason: reason})
		}
	}
	return arrows
}
