package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// plan says how often and how long to measure.
type plan struct {
	varve    string // binary
	dir      string // working directory; its disk is measured
	rounds   int
	length   time.Duration // of one measurement
	replay   int           // number of events
	small    bool          // only to see that everything runs: use the smallest sizes that do that
	progress io.Writer
	ways     *regexp.Regexp // of section local: those to measure; nil: all
}

// plans are the values of the flag -plan.
var plans = map[string]plan{
	"moment": {rounds: 1, length: 100 * time.Millisecond, replay: 30_000, small: true},
	"quick":  {rounds: 3, length: 400 * time.Millisecond, replay: 200_000},
	"usual":  {rounds: headlineRounds, length: time.Second, replay: 1_000_000},
	"long":   {rounds: 2 * headlineRounds, length: 2 * time.Second, replay: 1_000_000},
}

// The rows of comparisons have the plan's rounds. Other rows and sections may stop after otherRounds.
const headlineRounds, otherRounds = 10, 3

// eachRound returns the number of each round, and the sink for its figures. A further round comes first as a warm-up.
// Its figures are dropped.
func (p *plan) eachRound(out sink) iter.Seq2[int, sink] {
	return func(yield func(int, sink) bool) {
		warmUps := p.size(1, 0)
		for round := range warmUps + p.rounds {
			to := out
			if round < warmUps {
				to.results = &Results{Machine: out.results.Machine}
			}
			to.onlyCompared = round >= warmUps+otherRounds
			if !yield(round, to) {
				return
			}
			p.say("%s: round %d of %d", out.section, round+1-warmUps, p.rounds)
		}
	}
}

// size returns full, or small in the plan "moment".
func (p *plan) size(full, small int) int {
	if p.small {
		return small
	}
	return full
}

func (p *plan) say(format string, args ...any) {
	fmt.Fprintf(p.progress, "%s  %s\n", time.Now().Format("15:04:05"), fmt.Sprintf(format, args...))
}

// options are the flags of "bench run".
type options struct {
	plan
	name, only, out string
	resume          bool
}

func parseOptions(args []string, stderr io.Writer) (o options, err error) {
	fs := flag.NewFlagSet("run", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.StringVar(&o.name, "plan", "usual", "how long to measure: moment, quick, usual or long")
	fs.StringVar(&o.only, "only", "", "sections to measure, separated by commas (default all)")
	fs.StringVar(&o.out, "out", "", "JSON file of the results")
	fs.BoolVar(&o.resume, "resume", false, "continue the run in -out: measure only the sections that it lacks, or that have failed")
	varve := fs.String("varve", "", "the varve binary")
	dir := fs.String("dir", "", "working directory; its disk is measured (default: the directory for temporary files)")
	ways := fs.String("ways", "", "regular expression: which ways of section local to measure (default all)")
	rounds := fs.Int("rounds", 0, "rounds (default: those of the plan)")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	var known bool
	if o.plan, known = plans[o.name]; !known {
		return o, fmt.Errorf("-plan: %q; give moment, quick, usual or long", o.name)
	}
	if *varve == "" || o.out == "" {
		return o, errors.New("-varve and -out must be given")
	}
	if os.Geteuid() != 0 {
		return o, errors.New("run this as root: it makes network namespaces and loads BPF programs")
	}
	o.dir, o.rounds, o.progress = *dir, cmp.Or(*rounds, o.rounds), stderr
	if o.ways, err = regexp.Compile(*ways); err != nil {
		return o, fmt.Errorf("-ways: %w", err)
	}
	o.varve, err = filepath.Abs(*varve)
	return o, err
}

// chosen returns the sections that -only names.
func (o *options) chosen() (some []section, err error) {
	if o.only == "" {
		return sections, nil
	}
	for name := range strings.SplitSeq(o.only, ",") {
		i := slices.IndexFunc(sections, func(s section) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("-only: there is no section %q; test/bench/sections.go lists them", name)
		}
		some = append(some, sections[i])
	}
	return some, nil
}

// runCommand measures, and writes the results after each section. It fails at the end if a section has failed.
func runCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o, err := parseOptions(args, stderr)
	if err != nil {
		return err
	}
	chosen, err := o.chosen()
	if err != nil {
		return err
	}
	if o.dir, err = os.MkdirTemp(o.dir, "varve-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.dir)
	r, err := o.begin()
	if err != nil {
		return err
	}
	var failures []error
	for _, s := range chosen {
		if _, failed := r.Failed[s.name]; !failed && slices.Contains(r.Tried, s.name) {
			continue
		}
		r.forget(s.name)
		o.say("%s", s.name)
		since := time.Now()
		err := o.measure(ctx, s, args, r)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			o.say("%s FAILED: %v", s.name, err)
			r.Failed[s.name], failures = err.Error(), append(failures, fmt.Errorf("%s: %w", s.name, err))
		}
		o.say("%s took %s", s.name, time.Since(since).Round(time.Second))
		r.Tried, r.Seconds = append(r.Tried, s.name), r.Seconds+time.Since(since).Round(time.Second).Seconds()
		writeAll(stdout, r, s)
		if err := writeJSON(o.out, r); err != nil {
			return err
		}
	}
	return errors.Join(failures...)
}

// begin returns the results so far: none, or with -resume those of an earlier run of the same kind.
func (o *options) begin() (*Results, error) {
	machine, err := thisMachine(o.dir)
	if err != nil {
		return nil, err
	}
	if machine.Versions["varve"], err = versionOf(o.varve); err != nil {
		return nil, err
	}
	binary, err := os.ReadFile(o.varve)
	if err != nil {
		return nil, err
	}
	r := &Results{
		Machine: machine, Binary: fmt.Sprintf("%x", sha256.Sum256(binary)), Started: time.Now().UTC().Format(time.RFC3339),
		Plan: o.name, Rounds: o.rounds, RoundSeconds: o.length.Seconds(), Failed: map[string]string{},
	}
	earlier, err := readJSON(o.out)
	switch {
	case !o.resume || errors.Is(err, os.ErrNotExist):
		return r, nil
	case err != nil:
		return nil, err
	case earlier.Binary != r.Binary || earlier.Plan != r.Plan || earlier.Rounds != r.Rounds || earlier.Machine.CPU != machine.CPU:
		return nil, fmt.Errorf("-resume: %s is of another binary, plan or machine; start a new run", o.out)
	}
	if earlier.Failed == nil {
		earlier.Failed = r.Failed
	}
	return earlier, nil
}

// sectionLimit is how long a section may take for each round.
const sectionLimit = 10 * time.Minute

// measure runs a section in a process of its own, so that a panic or a hang costs only its figures, and adds them to r.
func (o *options) measure(ctx context.Context, s section, args []string, r *Results) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(o.rounds)*sectionLimit)
	defer cancel()
	out := filepath.Join(o.dir, s.name+".json")
	self, err := selfCommand(nil, slices.Concat([]string{"section"}, args, []string{"-only", s.name, "-dir", o.dir, "-out", out}))
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, self[0], self[1:]...)
	cmd.Stderr, cmd.WaitDelay, cmd.SysProcAttr = o.progress, stopGrace, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		return err
	}
	err = cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // what it has left would disturb the next section
	if err != nil {
		return errors.Join(err, ctx.Err())
	}
	own, err := readJSON(out)
	if err != nil {
		return err
	}
	if problem := own.Failed[s.name]; problem != "" {
		return errors.New(problem)
	}
	r.Series, r.Left = append(r.Series, own.Series...), append(r.Left, own.Left...)
	maps.Copy(r.Machine.Versions, own.Machine.Versions)
	if len(own.Left) > 0 || o.ways.String() != "" {
		return nil
	}
	return s.checkRows(r)
}

// sectionCommand is the process of options.measure.
func sectionCommand(ctx context.Context, args []string, _, stderr io.Writer) error {
	o, err := parseOptions(args, stderr)
	if err != nil {
		return err
	}
	chosen, err := o.chosen()
	if err != nil {
		return err
	}
	if len(chosen[0].comparisons) == 0 {
		o.rounds = min(o.rounds, otherRounds)
	}
	r := &Results{Machine: Machine{Versions: map[string]string{}}}
	if err := chosen[0].run(ctx, &o.plan, sink{results: r, section: o.only, compared: chosen[0].comparisons}); err != nil {
		r.Failed = map[string]string{o.only: err.Error()}
	}
	return writeJSON(o.out, r)
}

func writeJSON(path string, r *Results) error {
	b, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(b, '\n'), 0o644)
}

func readJSON(path string) (*Results, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	r := new(Results)
	if err := json.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}
