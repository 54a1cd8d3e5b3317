// Command vm runs the tests that need the kernel on several Debian kernels. It uses virtual machines with
// software emulation, so it needs neither /dev/kvm nor a reboot. Its output has the format of `go test
// -json`, for hack/testreport. The package names include the kernel.
//
//	go run ./test/vm -kernels bookworm,trixie | go run ./hack/testreport -old-kernels
//
// The machines have no disk and no network. Everything is in an initramfs: the test binaries, the init
// program and the needed kernel modules. With -crash a machine has a disk, and is killed while it appends to
// the log there.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// config has the values of the flags.
type config struct {
	cache    string
	suites   []string // Debian releases; their kernels run at the same time
	jobs     []job
	run      string // for the flags of the same names in go test
	skip     string
	timeout  time.Duration
	boot     time.Duration
	memoryMB int
	cpus     int
	icount   bool
	keep     bool
	reuse    string // folder with the programs; empty: they are built
	crash    int    // how often to kill a machine while it appends; 0: run tests
	bench    string // path of the program test/bench; empty: run tests
	varve    string // path of the binary that it measures
	columns  string // what it measures, separated by commas
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, unix.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "vm:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	c, err := parse(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	work := c.reuse
	if work == "" {
		if work, err = os.MkdirTemp("", "varve-vm-"); err != nil {
			return err
		}
		defer func() {
			if !c.keep {
				_ = os.RemoveAll(work)
			}
		}()
	}
	if c.crash > 0 {
		return runCrash(ctx, c, work, stderr)
	}
	if c.bench != "" {
		return runBench(ctx, c, work, stdout, stderr)
	}
	tell(stderr, c.jobs)
	if c.reuse == "" {
		if err := build(ctx, work, c.jobs); err != nil {
			return err
		}
	}
	// Most tests use only one processor of their machine, so all kernels run at the same time.
	out, said := &lines{out: stdout}, &lines{out: stderr}
	errs := make([]error, len(c.suites))
	var wait sync.WaitGroup
	for i, suite := range c.suites {
		wait.Go(func() {
			for _, m := range c.on(suite).machines() {
				if err := test(ctx, m, suite, work, out.writer(), said.writer()); err != nil {
					err = fmt.Errorf("kernel of %s: %w", suite, err)
					errs[i] = errors.Join(err, reportFailure(out.writer(), suite, err))
					return
				}
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

func parse(args []string, stderr io.Writer) (config, error) {
	var c config
	fs := flag.NewFlagSet("vm", flag.ContinueOnError)
	fs.SetOutput(stderr)
	suites := fs.String("kernels", "bookworm,trixie,"+tooOld, "Debian releases with the kernels to test")
	packages := fs.String("packages", "", "directories of the packages to test; empty: all in test/vm/jobs.go")
	quick := fs.Bool("quick", false, "run fewer tests, which still load all BPF programs and use all paths of packets")
	guest := fs.Bool("guest", false, "run only the tests that cannot run on the host: IPsec, IPVLAN, bonds, VLANs, and those that set the clock")
	fs.StringVar(&c.cache, "cache", "", "folder for unpacked kernels; empty: varve/vm in the user's cache directory. Remove it to get newer kernels")
	fs.StringVar(&c.run, "run", "", "run only matching tests")
	fs.StringVar(&c.skip, "skip", "", "skip matching tests")
	fs.DurationVar(&c.timeout, "timeout", 3*time.Hour, "time limit for all tests of a kernel, and by the machine's clock for each package; with -icount a limit for the host's processor time")
	fs.DurationVar(&c.boot, "boot-timeout", 10*time.Minute, "time limit until the first test starts; with -icount for the host's processor time")
	fs.IntVar(&c.memoryMB, "memory", 2048, "memory of a machine, in MiB")
	fs.IntVar(&c.cpus, "cpus", 1, "processors of a machine; with more than 1, an emulated kernel sometimes panics when it changes its own code")
	fs.BoolVar(&c.icount, "icount", false, "let a machine's clock count its instructions, so that tests do not time out on a busy host")
	fs.IntVar(&c.crash, "crash", 0, "instead of tests, kill a machine with the first kernel this many times while it appends to the log on its disk")
	fs.StringVar(&c.bench, "bench", "", "instead of tests, run the program test/bench at this absolute path with the first kernel, and print its results")
	fs.StringVar(&c.varve, "varve", "", "absolute path of the varve binary for -bench")
	fs.StringVar(&c.columns, "columns", "with netfilter,encrypted,without netfilter", "what -bench measures; each column has a machine, and all run at the same time")
	fs.BoolVar(&c.keep, "keep", false, "keep the programs, the initramfs and the console output, and print their path")
	fs.StringVar(&c.reuse, "reuse", "", "use the programs in this folder, which an earlier run with -keep has left, instead of building them")
	if err := fs.Parse(args); err != nil {
		return c, err
	}
	c.suites = strings.Split(*suites, ",")
	var only func(job) string
	switch {
	case *quick && *guest:
		return c, errors.New("-quick and -guest choose different tests; give one of them")
	case *quick:
		only = func(j job) string { return j.quick }
	case *guest:
		only = func(j job) string { return j.guest }
	}
	var err error
	if c.jobs, err = choose(strings.FieldsFunc(*packages, func(r rune) bool { return r == ',' }), only); err != nil {
		return c, err
	}
	if c.cache == "" {
		dir, err := os.UserCacheDir()
		if err != nil {
			return c, fmt.Errorf("%w: give a folder with -cache", err)
		}
		c.cache = filepath.Join(dir, "varve", "vm")
	}
	return c, os.MkdirAll(c.cache, 0o755)
}

// test boots one kernel, and passes on the output of its tests.
func test(ctx context.Context, c config, suite, work string, stdout, stderr io.Writer) error {
	k, err := fetch(ctx, c.cache, suite)
	if err != nil {
		return err
	}
	m := machine{
		config: c, kernel: k,
		initrd:  filepath.Join(work, "initrd-"+suite),
		console: filepath.Join(work, "console-"+suite),
	}
	if err := writeInitramfs(m.initrd, k, work, contents{jobs: c.jobs, plan: plan(c.jobs, c.timeout, c.run, c.skip), modules: wanted}); err != nil {
		return fmt.Errorf("initramfs: %w", err)
	}
	if c.keep {
		fmt.Fprintf(stderr, "vm: %s, %s\n", m.initrd, m.console)
	}
	fmt.Fprintf(stderr, "vm: booting Linux %s\n", k.version)
	started := time.Now()
	used, err := m.run(ctx, stdout)
	if err != nil {
		fmt.Fprintf(stderr, "vm: the end of the console of Linux %s:\n%s\n", k.version, tail(m.console, 60))
		return err
	}
	fmt.Fprintf(stderr, "vm: Linux %s done after %s, with %s of processor time\n",
		k.version, time.Since(started).Round(time.Second), used.Round(time.Second))
	return nil
}

// event is a line of `go test -json`.
type event struct {
	Action  string
	Package string
	Output  string `json:",omitempty"`
}

func emit(w io.Writer, e event) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	_, err = w.Write(append(line, '\n'))
	return err
}

// reportFailure writes a failed test to the output, so that hack/testreport fails, too, which does not see
// this command's exit status.
func reportFailure(w io.Writer, suite string, err error) error {
	return errors.Join(
		emit(w, event{Action: "output", Package: suite, Output: "FAIL\t" + suite + ": " + err.Error() + "\n"}),
		emit(w, event{Action: "fail", Package: suite}))
}

func tail(file string, lines int) []byte {
	b, err := os.ReadFile(file)
	if err != nil {
		return []byte(err.Error())
	}
	all := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
	return bytes.Join(all[max(0, len(all)-lines):], []byte("\n"))
}
