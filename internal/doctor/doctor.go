//go:build linux

// Package doctor looks for what keeps varve from working on a machine. It only reads: it loads no module, binds
// no port and writes no file. `varve doctor`, `varve status` and the bugtool use it.
//
// A check reports only what it is sure of. It looks at the network namespace of the calling thread.
package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/verdict/finding"
)

// Config says how the agent runs, or is going to run.
type Config struct {
	Node     string
	Running  bool // an agent runs
	AgentPID int  // its process; 0 if this process cannot see it
	Peers    bool // the node has other nodes, or is going to join some

	StateDir, BPFRoot string
	Ranges            []netip.Prefix // of containers, on all nodes
	Native            bool           // the network may have routes to the ranges of other nodes
	TunnelPort        uint16
	// ClusterAddress is where the agent listens for other nodes; empty: nowhere. If OptionalPort is set, a single
	// node starts without it.
	ClusterAddress string
	OptionalPort   bool
	Listeners      map[string]string // other TCP addresses of the agent, by their settings
	CNI            *CNI              // nil: the agent does not install its plugin

	// FirstStart says that the machine is no node yet. With PodRanges, Kubernetes gives it its Ranges; with OwnRange, a setting.
	FirstStart, Kubernetes, PodRanges, OwnRange bool
	// Cluster is what an orchestrator knows of other networks; nil: there is none.
	Cluster orchestrator.NetworkSource
	// Containers returns the addresses of all containers with a veth pair; nil: they are not known.
	Containers func(context.Context) (map[netip.Addr]string, error)
	CgroupRoot string // empty: the usual one

	OpensFirewall bool // the agent adds rules to the host's firewall

	// Features in use. FindCgroup means that the agent needs a cgroup2, and none is named.
	DNSProxy, FindCgroup, IPsec, IPVLAN, Nftables, SockOps bool

	// LoadPrograms lets the kernel verify the BPF programs, without attaching them; nil leaves that check out.
	LoadPrograms func() error

	root string // tests have their own /proc, /sys and /etc in this folder
}

// CNI says how the agent installs its CNI plugin.
type CNI struct {
	ConfDir, BinDir string
	Exclusive       bool // it renames the configurations of other networks
	Chained         bool // it adds its plugin to the configuration of another network
	Flannel         bool // that network is flannel
	Passive         bool // that network enforces the policies, and varve does not
}

// Severity says how bad a finding is.
type Severity string

// The severities.
const (
	Fault   Severity = "fault"   // varve does not start, or something that is in use does not work
	Warning Severity = "warning" // something would not work if it were used, or a check could not look
)

// Finding is one problem of the machine.
type Finding struct {
	Check    string   `json:"check"`
	Severity Severity `json:"severity"`
	Problem  string   `json:"problem"`
	Breaks   string   `json:"breaks"`
	Remedy   string   `json:"remedy"` // a command or a setting

	// Commands belong to the remedy. Each is one line for a shell.
	Commands []string `json:"commands,omitempty"`

	// Unseen says that this is no problem of the machine, but something that a check could not see.
	Unseen bool `json:"-"`

	// refuses is set if the fault keeps a machine from becoming a node.
	refuses bool
	// unnoticed is set if a running agent has no other way to see the effect. Only such a fault makes its status fail.
	unnoticed bool
}

func (f Finding) String() string { return fmt.Sprintf("%s, so %s; %s", f.Problem, f.Breaks, f.Remedy) }

// Report is the result of [Run].
type Report struct {
	OK       bool      `json:"ok"`     // no finding is a fault
	Checks   []string  `json:"checks"` // the names of the checks that ran
	Findings []Finding `json:"findings"`
	Start    *Start    `json:"start,omitempty"`
}

// Answer returns whether something is a fault, and what the checks could not see.
func (r Report) Answer() finding.Report {
	answer := finding.Report{Broken: !r.OK}
	for _, f := range r.Findings {
		if f.Unseen {
			answer.Add(finding.Gap{Kind: finding.NotTested, Name: f.Check, Detail: f.Problem})
		}
	}
	return answer
}

// Start says how an agent would start.
type Start struct {
	// Action is "create", "continue", "join", "catch up", "recover" or "wait".
	Action string `json:"action"`
	Reason string `json:"reason"`
	// Rebuilds are the lost files that the agent would replace first.
	Rebuilds []string `json:"rebuilds,omitempty"`
	// Blocked says that the node cannot start before the reason is gone.
	Blocked bool `json:"blocked"`
}

type check struct {
	name string
	run  func() ([]Finding, error)
}

// Run runs all checks. A check that cannot look gives a warning.
func Run(ctx context.Context, c Config) Report {
	otherNetworks := check{CheckOtherNetworks, func() ([]Finding, error) { return c.checkOtherNetworks(ctx) }}
	return runChecks(append(c.machineChecks(ctx), otherNetworks, check{"upgrade", c.checkUpgrade}))
}

// machineChecks returns the checks of a [Watcher].
func (c Config) machineChecks(ctx context.Context) []check {
	return []check{
		{"privileges", c.checkPrivileges}, {"kernel", c.checkKernel}, {"modules", c.checkModules}, {"bpffs", c.checkBPFFS},
		{"cgroup2", c.checkCgroup}, {"state", c.checkState}, {"clock", checkClock}, {"ports", c.checkPorts},
		{"ranges", func() ([]Finding, error) { return c.checkOverlapOrRanges(ctx) }},
		{"firewall", func() ([]Finding, error) { return c.checkFirewall(ctx) }}, {"cni", c.checkCNI}, {"managers", c.checkManagers},
	}
}

func runChecks(checks []check) Report {
	r := Report{Findings: []Finding{}}
	for _, check := range checks {
		found, err := check.run()
		if err != nil {
			found = append(found, Finding{
				Severity: Warning, Problem: "the check cannot look: " + err.Error(), Breaks: "a problem may stay hidden", Remedy: "sudo varve doctor",
				Unseen: true,
			})
		}
		r.Checks = append(r.Checks, check.name)
		for _, f := range found {
			f.Check = check.name
			for i, earlier := range r.Findings { // a command would fail the second time
				r.Findings[i].Commands = slices.DeleteFunc(earlier.Commands, func(c string) bool { return slices.Contains(f.Commands, c) })
			}
			r.Findings = append(r.Findings, f)
		}
	}
	r.OK = !slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Severity == Fault })
	return r
}

func faultIf(sure bool) Severity {
	if sure {
		return Fault
	}
	return Warning
}

// read returns the text of one of the machine's files, or "" if it cannot be read.
func (c Config) read(path string) string {
	text, _ := os.ReadFile(c.root + path) // most of these files are optional
	return string(text)
}

func (c Config) exists(path string) bool {
	_, err := os.Stat(c.root + path)
	return err == nil
}

// configFiles returns the files that match a pattern in several folders, sorted by name. As for systemd and udev, a
// file hides those of the same name in later folders.
func (c Config) configFiles(pattern string, dirs ...string) (paths []string) {
	for _, dir := range dirs {
		found, _ := filepath.Glob(filepath.Join(c.root, dir, pattern)) // the patterns are valid
		for _, path := range found {
			paths = append(paths, strings.TrimPrefix(path, c.root))
		}
	}
	slices.SortStableFunc(paths, func(a, b string) int { return strings.Compare(filepath.Base(a), filepath.Base(b)) })
	return slices.CompactFunc(paths, func(a, b string) bool { return filepath.Base(a) == filepath.Base(b) })
}

// Names of varve's network devices.
const (
	containerPrefix = datapath.HostPrefix
	containerDevice = containerPrefix + "0123456789ab" // an example
	probePrefix     = containerPrefix + "probe"
	tunnelDevice    = datapath.OverlayDevice
)

func isOurDevice(name string) bool {
	ofContainer := strings.HasPrefix(name, containerPrefix) && len(name) == len(containerDevice)
	return ofContainer || strings.HasPrefix(name, probePrefix) || strings.HasPrefix(name, "varve")
}
