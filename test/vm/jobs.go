package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/test/vm/wire"
)

// job describes how to run the tests of one package in a machine.
type job struct {
	pkg      string   // directory in the module
	run      string   // run only matching tests; "": all
	quick    string   // the same for -quick; "": none
	guest    string   // the same for -guest: the tests that need the build tag guest
	left     []left   // tests that are left out
	args     []string // arguments for the test binary, which make tests smaller
	binary   bool     // whether the tests need the varve binary
	release  bool     // whether some need the binaries of releases, as /bin/varve-COMMIT
	commands []string // further commands that the tests need, besides everyJob
	files    []string // files of the repository that the tests read, besides their testdata
	plugins  string   // a folder with libraries that the commands load while they run
	icount   bool     // whether the tests always need -icount
}

// left are tests that run only on the host's kernel.
type left struct {
	tests string // regular expression, as for -skip
	why   string
}

// jobs are all jobs, in the order in which they run. Emulation is 10 to 30 times slower, so a machine runs
// only tests whose result may depend on the kernel.
var jobs = []job{
	{
		pkg:   "bpf",
		quick: "TestStackFitsOldKernels|TestAMarkedSocket|TestOneSentence|TestAttach$|TestTakeOverFilters|TestLocalDelivery|TestHostStack|TestThroughHost|TestDropReasons|TestEventBits|TestEcho|TestICMPErrors|TestFragments$|TestExtensionHeaders|TestLearned$|TestAudit$|TestWire$|TestWireDenials|TestWireFragments|TestWireProxy$|TestWireOnePort|TestWireClientsAtSecondLink|TestWireHostMakesWay|TestAroundProxy|TestSockOpsPolicy|TestSockOpsReadsAShell|TestSockOpsWakes",
		left: []left{
			{"TestSockOpsFindsEachImport", "needs a compiler"},
			{"TestEveryDropHasAReason", "reads the C sources"},
		},
		commands: []string{"sh", "bash", "nft"},
	},
	{
		pkg:   "dataplane",
		quick: "TestTraffic|TestRestartUnderTraffic|TestIPVLAN$|TestDropsOfTheNodesFirewall",
		guest: "TestIPVLAN|TestBBR",
		left: []left{
			{"TestEveryPrefixOfTheWrites|TestACrashAnywhere|TestDeltasKeepTheOrder|TestADelta", "uses maps in memory, not in the kernel"},
			{"TestEveryRowIsCompared", "makes so many system calls that it would take minutes, without another result"},
		},
		args:     []string{"-hammer.changes=10", "-undisturbed.changes=20"},
		files:    []string{"deploy/helm/varve/values.yaml"},
		commands: []string{"ss", "sh", "bash", "nft"},
	},
	{pkg: "dataplane/internal/hostnet"},
	{pkg: "dataplane/internal/sockmap", commands: []string{"bash"}},
	{pkg: "dataplane/internal/xfrm", quick: "TestProbeOfRedirect"},
	{
		pkg: "dataplane/internal/sockprobe", quick: "TestThisKernel",
	},
	{
		pkg: "internal/proxy/dns",
		left: []left{
			{"TestReferenceOfMetrics", "compares the source with docs/reference/metrics.md"},
		},
	},
	{
		pkg: "internal/proxy/dns/relay",
	},
	{
		// By a real clock, a flood of questions keeps the DNS server from answering in time.
		pkg:   "test/dns",
		quick: "TestPattern",
		guest: "TestClockSet",
		left: []left{
			{"TestServersAndClientsOfOthers", "its DNS servers and clients need a complete system, and send the same kinds of packets as the other tests"},
			{"TestMusl", "needs a compiler"},
			{"TestSoak", "the load is too high for an emulated machine"},
		},
		args:   []string{"-first-packets=6", "-question-interval=400ms"},
		binary: true, commands: []string{"dig", "nft"}, icount: true,
	},
	{
		// The other tests of IPsec take half an hour: make test-ipsec. By a real clock, an agent needs more than a
		// minute to start beside another one.
		pkg: "test/cluster", run: "TestIPsecBriefly|TestIPVLAN|TestWithoutNetfilter|TestBond|TestVRF", quick: "TestIPsecBriefly",
		guest:  "TestIPsec|TestIPVLAN|TestWithoutNetfilter|TestBond|TestVRF",
		binary: true, release: true, icount: true,
	},
	{
		// By a real clock, the timers of three agents and their proxies use up an emulated processor.
		pkg: "test/matrix", run: "TestCombinations|TestDirectServerReturn|TestNetworks", guest: "TestCombinations|TestDirectServerReturn|TestNetworks",
		binary: true, commands: []string{"nft", "bird"}, icount: true,
	},
	{
		pkg: "test/faults", run: "TestClock", quick: "TestClockSet", guest: "TestClockSet",
		left:   []left{{"TestFlipped|TestTruncated|TestDamaged|TestFullDisk|TestDisk|TestReadOnly|TestSecondAgent", "tests errors of the file system; the log works in the same way on every kernel"}},
		binary: true,
	},
}

// choose returns the jobs for these packages, in the order of jobs. If only is not nil, it returns the pattern for
// the tests of a job, and jobs without one are left out.
func choose(packages []string, only func(job) string) ([]job, error) {
	if len(packages) == 0 {
		for _, j := range jobs {
			packages = append(packages, j.pkg)
		}
	}
	for _, p := range packages {
		if !slices.ContainsFunc(jobs, func(j job) bool { return j.pkg == p }) {
			return nil, fmt.Errorf("-packages: %s is not in the list of jobs in test/vm/jobs.go", p)
		}
	}
	var chosen []job
	for _, j := range jobs {
		if only != nil {
			j.run = only(j)
		}
		if slices.Contains(packages, j.pkg) && (only == nil || j.run != "") {
			chosen = append(chosen, j)
		}
	}
	return chosen, nil
}

// tooOld is a Debian release whose kernel cannot run the programs: Linux 5.10. It must refuse them with a clear error.
const tooOld = "bullseye"

// on returns the settings for the kernel of a Debian release.
func (c config) on(suite string) config {
	if suite != tooOld {
		return c
	}
	c.jobs = slices.DeleteFunc(slices.Clone(c.jobs), func(j job) bool { return j.pkg != "bpf" })
	c.run = "TestKernelLoadsOrNamesItsLack"
	return c
}

// machines returns the settings of the machines for one kernel, which run one after the other. Jobs that
// always need -icount have their own.
func (c config) machines() (all []config) {
	for _, icount := range []bool{false, true} {
		m := c
		m.icount = icount
		m.jobs = slices.DeleteFunc(slices.Clone(c.jobs), func(j job) bool { return (c.icount || j.icount) != icount })
		if len(m.jobs) > 0 {
			all = append(all, m)
		}
	}
	return all
}

// plan returns the tasks for a machine. timeout is for each job. run, if not "", replaces the jobs' own
// patterns, and skip is added to theirs.
func plan(jobs []job, timeout time.Duration, run, skip string) wire.Plan {
	p := wire.Plan{Timeout: timeout}
	for _, j := range jobs {
		args := slices.Clone(j.args)
		if want := cmp.Or(run, j.run); want != "" {
			args = append(args, "-test.run="+want)
		}
		var without []string
		for _, l := range j.left {
			without = append(without, l.tests)
		}
		if skip != "" {
			without = append(without, skip)
		}
		if len(without) > 0 {
			args = append(args, "-test.skip="+strings.Join(without, "|"))
		}
		p.Jobs = append(p.Jobs, wire.Job{Package: j.pkg, Args: args})
	}
	return p
}

// tell prints which tests do not run in the machines, and which are smaller.
func tell(w io.Writer, jobs []job) {
	for _, j := range jobs {
		if j.run != "" {
			fmt.Fprintf(w, "vm: %s: only tests that match %s\n", j.pkg, j.run)
		}
		for _, l := range j.left {
			fmt.Fprintf(w, "vm: %s: left to the host's kernel: %s: %s\n", j.pkg, l.tests, l.why)
		}
		if len(j.args) > 0 {
			fmt.Fprintf(w, "vm: %s: smaller than on the host's kernel: %s\n", j.pkg, strings.Join(j.args, " "))
		}
	}
}
