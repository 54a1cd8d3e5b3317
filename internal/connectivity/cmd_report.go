package connectivity

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// printer prints each check as it ends, or one document at the end.
type printer struct {
	Namespace string            `json:"namespace"`
	Nodes     []string          `json:"nodes"`
	Checks    []Result          `json:"checks"`
	Gaps      []json.RawMessage `json:"doubts"`

	out    *output.Printer
	began  time.Time
	counts map[State]int
	answer finding.Report
}

func newReport(out *output.Printer) *printer {
	return &printer{out: out, began: out.Now(), counts: map[State]int{}}
}

func (r *printer) printf(format string, args ...any) {
	if r.out.Format == output.Table {
		fmt.Fprintf(r.out.Stdout, format, args...)
	}
}

func (r *printer) begin(namespace string, nodes []string) {
	r.Namespace, r.Nodes = namespace, nodes
	r.printf("Testing %s, in the namespace %s\n", strings.Join(nodes, " and "), namespace)
}

func (r *printer) add(result Result) {
	r.Checks = append(r.Checks, result)
	r.counts[result.State]++
	word, colour := string(result.State), r.out.Colors.Dim
	switch result.State {
	case OK:
		colour = r.out.Colors.Good
	case Failed:
		word, colour = "FAILED", r.out.Colors.Bad
		r.answer.Broken = true
	case Skipped:
		colour = r.out.Colors.Warn
		r.answer.Add(finding.Gap{Kind: finding.NotTested, Name: result.Name, Detail: result.Message})
	case NotApplicable:
	}
	r.printf("%s %-36s %s\n", colour.Sprintf("%-7s", word), result.Name, human.Printable(result.Message))
	for _, line := range result.Details {
		r.printf("        %s\n", human.Printable(line))
	}
}

// end prints the sum, and returns the error with the exit code. err is that of the test.
func (r *printer) end(ctx context.Context, err error) error {
	switch {
	case err != nil && ctx.Err() != nil: // as an exit.Error, so that it still says what is left in the cluster
		return &exit.Error{Code: exit.Failure, Err: fmt.Errorf("interrupted: %w", err)}
	case err != nil:
		return err
	}
	passed, failed, skipped := r.counts[OK], r.counts[Failed], r.counts[Skipped]
	took := r.out.Now().Sub(r.began).Round(time.Second)
	switch {
	case failed > 0:
		r.printf("%s: %d of %s, in %s\n", r.out.Colors.Bad.Sprint("FAILED"), failed, human.Plural(passed+failed, "check"), took)
	case skipped > 0:
		r.printf("INCOMPLETE: %d passed in %s, but %s could not run; --test '!NAME' leaves one out\n",
			passed, took, human.Plural(skipped, "check"))
	default:
		r.printf("All %s passed, in %s\n", human.Plural(passed, "check"), took)
	}
	if r.out.Format != output.Table {
		err = r.printDocument()
	}
	return errors.Join(err, report.Exit(r.answer))
}

func (r *printer) printDocument() (err error) {
	r.Gaps, err = report.GapsJSON(r.answer)
	if err != nil {
		return err
	}
	document, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return r.out.PrintJSON(document)
}
