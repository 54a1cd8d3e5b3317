package policycmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy/policytest"
	"github.com/varve-net/varve/verdict/finding"
)

// shownFailures is how many failed cases are shown in full without -v. A broken rule often makes hundreds of
// cases fail in the same way.
const shownFailures = 10

// engineNames are the values of --engine.
var engineNames = []string{"tables", "bpf", "both"}

func newEngines(name string, newKernel func() (policytest.Engine, error)) ([]policytest.Engine, error) {
	switch name {
	case "tables":
		return []policytest.Engine{policytest.Tables}, nil
	case "bpf":
		kernel, err := newKernel()
		return []policytest.Engine{kernel}, err
	default:
		kernel, err := newKernel()
		return []policytest.Engine{policytest.Tables, kernel}, err
	}
}

func policyTest(out *output.Printer, newKernel func() (policytest.Engine, error)) *cobra.Command {
	var engine, junit string
	var force bool
	var verbose bool
	var opts policytest.Options
	cmd := &cobra.Command{
		Use:   "test FILE...",
		Short: "Run policy test cases, without an agent",
		Long: `
Run policy test cases, without an agent. A file has one case in each line, as JSON; it
may be compressed with gzip. A case is a small cluster with its policies and the
expected verdict of each connection, or an FQDN pattern with the names that it must
match. A case with an unsupported field is refused, and the field is named.

The engine "tables" computes the tables of a node and looks the verdict up there. The
engine "bpf" writes these tables to BPF maps of its own, and runs a packet through the
real eBPF programs for each verdict. It needs root, and does not touch what the node
enforces. With "both", each engine must give the expected verdict.

The exit code is 1 if a case fails, and else 4 if one is refused.`,
		Example: `
  varve policy test cases.jsonl.gz
  varve policy test --engine both *.jsonl
  varve policy test cases.jsonl -o junit >report.xml`,
		Args: cmdline.AtLeast(1, "at least one FILE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if opts.Engines, err = newEngines(engine, newKernel); err != nil {
				return err
			}
			defer func() {
				for _, e := range opts.Engines {
					err = joinErrors(err, e.Close())
				}
			}()
			bar := out.NewBar("cases")
			opts.Progress = bar.Set
			results, err := policytest.Run(cmd.Context(), args, opts)
			bar.Clear()
			var unread *fs.PathError
			if errors.As(err, &unread) {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			if err != nil {
				return err
			}
			if results.Cases == 0 {
				// This is an error, so that a wrong path does not pass in CI.
				return exit.Usagef("%s: no case in any of the files", strings.Join(args, ", "))
			}
			if err := writeReport(out, results, junit, verbose, force); err != nil {
				return err
			}
			return report.Exit(casesReport(results))
		},
	}
	flags := cmd.Flags()
	cmdline.AddChoiceFlag(cmd, &engine, "engine", engineNames[0], "what computes the verdicts: "+strings.Join(engineNames, ", "), engineNames...)
	flags.IntVar(&opts.Parallel, "parallel", 0, "how many cases to run at a time (0: as many as there are CPUs)")
	flags.StringVar(&junit, "junit", "", "also write a report as JUnit XML to this file")
	flags.BoolVarP(&verbose, "verbose", "v", false, "show all refused and all failed cases")
	output.WithForce(cmd, &force, "the file of --junit, also if it is no earlier report of this command")
	_ = cmd.MarkFlagFilename("junit", "xml")
	return out.WithFlag(cmd, output.JUnit)
}

// joinErrors is like errors.Join, but returns a single error unchanged.
func joinErrors(err, more error) error {
	if more == nil {
		return err
	}
	return errors.Join(err, more)
}

// isEarlierReport reports whether this command has written a file. In doubt, it has not.
func isEarlierReport(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	text, err := input.ReadFile(path)
	return err == nil && policytest.IsJUnit(text)
}

// casesReport returns what a run says. A refused case has neither passed nor failed.
func casesReport(results *policytest.Report) finding.Report {
	r := finding.Report{Broken: results.Failed > 0}
	if results.Refused > 0 {
		const why = "varve does not support a field; -v names it"
		r.Add(finding.Gap{Kind: finding.Unread, Name: human.Plural(results.Refused, "refused case"), Detail: why})
	}
	return r
}

// writeReport prints a report in the chosen format. If junit names a file, it also writes the report there.
func writeReport(out *output.Printer, results *policytest.Report, junit string, verbose, force bool) error {
	if junit != "" {
		var xml bytes.Buffer
		if err := policytest.WriteJUnit(&xml, results); err != nil {
			return err
		}
		if err := output.CheckNew(junit, force || isEarlierReport(junit)); err != nil {
			return exit.Usagef("--junit: %w", err)
		}
		if err := os.WriteFile(junit, xml.Bytes(), 0o666); err != nil {
			return &exit.Error{Code: exit.Usage, Err: fmt.Errorf("--junit: %w", err)}
		}
	}
	switch out.Format {
	case output.Table:
		showReport(out, results, verbose)
		report.Write(out, out.Stdout, casesReport(results))
		return nil
	case output.JUnit:
		return policytest.WriteJUnit(out.Stdout, results)
	}
	doc, err := json.Marshal(results)
	if err != nil {
		return err
	}
	return report.PrintDocument(out, doc, casesReport(results))
}

func showReport(out *output.Printer, r *policytest.Report, verbose bool) {
	shown := 0
	for _, one := range r.Results {
		switch {
		case one.Outcome == policytest.Fail:
			if shown++; shown <= shownFailures || verbose {
				showCase(out, out.Colors.Bad.Sprint("FAIL"), one)
			}
		case one.Outcome == policytest.Refused && verbose:
			showCase(out, out.Colors.Warn.Sprint("REFUSED"), one)
		}
	}
	if shown > shownFailures && !verbose {
		fmt.Fprintf(out.Stdout, "and %s more; -v shows them\n\n", human.Plural(shown-shownFailures, "failed case"))
	}

	g := output.NewGrid("FILE", "CASES", "PASSED", "FAILED", "REFUSED", "CONNECTIONS", "VERDICTS", "WRONG").Optional("VERDICTS", "CONNECTIONS")
	files := byFile(r)
	for _, f := range files {
		g.Add(countRow(out, f.name, f.Report)...)
	}
	if len(files) > 1 {
		g.Add(countRow(out, "total", *r)...)
	}
	out.PrintGrid(g, "no cases")

	fmt.Fprintf(out.Stdout, "\n%s by %s in %s", human.Plural(r.Verdicts, "verdict"), r.Engine, human.Duration(time.Duration(r.Nanoseconds)))
	if r.NotAsked > 0 {
		fmt.Fprintf(out.Stdout, "; %s more that policies do not affect", human.Plural(r.NotAsked, "packet"))
	}
	fmt.Fprintln(out.Stdout)

	if refused := refusedFields(r); len(refused.Rows) > 0 {
		fmt.Fprintln(out.Stdout)
		out.PrintGrid(refused, "")
	}
}

// showCase prints one case and its problems.
func showCase(out *output.Printer, outcome string, c policytest.Result) {
	fmt.Fprintf(out.Stdout, "%s %s:%d: %s", outcome, c.File, c.Line, out.Colors.Strong.Sprint(c.Case))
	if c.Desc != "" {
		fmt.Fprintf(out.Stdout, " (%s)", c.Desc)
	}
	fmt.Fprintf(out.Stdout, "\n  %s\n", strings.ReplaceAll(c.Reason, "\n", "\n  "))
	for line := range strings.Lines(c.Difference) {
		fmt.Fprintf(out.Stdout, "    %s", line)
	}
	fmt.Fprintln(out.Stdout)
}

type fileReport struct {
	name string
	policytest.Report
}

// byFile returns the counts of a report for each file, in the order of the files.
func byFile(r *policytest.Report) []*fileReport {
	var out []*fileReport
	index := map[string]*fileReport{}
	for _, one := range r.Results {
		f := index[one.File]
		if f == nil {
			f = &fileReport{name: one.File}
			index[one.File] = f
			out = append(out, f)
		}
		f.Cases++
		switch one.Outcome {
		case policytest.Pass:
			f.Passed++
		case policytest.Refused:
			f.Refused++
		default:
			f.Failed++
		}
		f.Connections += one.Connections
		f.Verdicts += one.Verdicts
		f.Wrong += one.Wrong
	}
	return out
}

func countRow(out *output.Printer, name string, r policytest.Report) []string {
	failed, passed := human.Number(r.Failed), human.Number(r.Passed)
	if r.Failed > 0 {
		failed = out.Colors.Bad.Sprint(failed)
	} else {
		passed = out.Colors.Good.Sprint(passed)
	}
	return []string{name, human.Number(r.Cases), passed, failed, human.Number(r.Refused), human.Number(r.Connections), human.Number(r.Verdicts), human.Number(r.Wrong)}
}

var listIndex = regexp.MustCompile(`\[\d+\]`)

// refusedFields counts refused cases by the field that was refused. It ignores positions in lists.
func refusedFields(r *policytest.Report) *output.Grid {
	counts := map[string]int{}
	for _, one := range r.Results {
		seen := map[string]bool{}
		for _, f := range one.Fields {
			f = strings.TrimPrefix(listIndex.ReplaceAllString(f, ""), "policies.")
			if !seen[f] {
				seen[f] = true
				counts[f]++
			}
		}
	}
	fields := slices.SortedFunc(maps.Keys(counts), func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	g := output.NewGrid("REFUSED FOR", "CASES")
	for _, f := range fields {
		g.Add(f, human.Number(counts[f]))
	}
	return g
}
