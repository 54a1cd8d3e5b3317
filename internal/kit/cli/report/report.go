// Package report prints the report of a command, and ends the command with the report's exit code (ADR 167).
package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/verdict/finding"
)

// Exit returns the error that ends a command. The output has explained it.
func Exit(r finding.Report) error {
	if code := r.ExitCode(); code != exit.Yes {
		return &exit.Error{Code: code}
	}
	return nil
}

// Print prints a response. For people it calls show, and adds the report. It returns [Exit].
func Print(out *output.Printer, response proto.Message, r finding.Report, show func()) error {
	err := out.Print(response, func() {
		show()
		Write(out, out.Stdout, r)
	})
	return cmp.Or(err, Exit(r))
}

// Write writes the lines of a report, with colours. Only -o wide has all findings.
func Write(out *output.Printer, w io.Writer, r finding.Report) { write(out, w, r, out.Wide) }

// WriteAll writes all findings to standard output, and reports whether there are any.
func WriteAll(out *output.Printer, r finding.Report) bool { return write(out, out.Stdout, r, true) > 0 }

func write(out *output.Printer, w io.Writer, r finding.Report, wide bool) (written int) {
	layout := finding.Layout{Clock: out.Time, Wide: wide, Wraps: output.IsTerminal(w)}
	if len(finding.In(r.Findings, finding.Headline)) > 0 && !wide {
		layout.Clock = Clock(out)
	}
	isOutage := finding.Contains[finding.Outage](r.Findings)
	for i, line := range r.Lines(layout) {
		text := line.Text
		switch {
		case i == 0 && finding.Has(r.Findings, finding.OutageOpen):
			text = out.Colors.Bad.Sprint(text)
		case i > 0 && isOutage && !line.InBlock:
			text = "  " + text
		case i == 0 && finding.Contains[finding.Outcome](r.Findings):
			end := strings.IndexAny(text, " ,")
			text = render.Outcome(out, text[:end]) + text[end:]
		case line.Part == finding.Failure:
			text = out.Colors.Warn.Sprint(text)
		case line.InBlock && line.Part == finding.Cause:
			text = finding.Indent + render.DiffLine(out, strings.TrimPrefix(text, finding.Indent))
		}
		fmt.Fprintln(w, text)
		written++
	}
	return written
}

// Lines returns the lines of a report without colours, for another document.
func Lines(out *output.Printer, r finding.Report) (lines []string) {
	for _, line := range r.Lines(finding.Layout{Clock: out.Time, Wide: out.Wide}) {
		lines = append(lines, line.Text)
	}
	return lines
}

// Clock writes times as --at takes them. It leaves out the date where --at would choose the same.
func Clock(out *output.Printer) finding.Clock {
	return func(ns int64) string {
		t, now := time.Unix(0, ns).In(out.Zone), out.Now().In(out.Zone)
		_, offset := t.Zone()
		_, offsetNow := now.Zone()
		const recent = 12 * time.Hour // so that it still names the event some hours later
		if age := now.Sub(t); age < 0 || age > recent || offset != offsetNow {
			return out.Time(ns)
		}
		return t.Format("15:04:05.000")
	}
}

// GapsJSON returns the field "doubts" of a document that is no response of an agent. It looks as it does in one.
func GapsJSON(r finding.Report) ([]json.RawMessage, error) {
	all := []json.RawMessage{}
	for _, m := range finding.Encode(r.Gaps...) {
		doc, err := pbjson.MarshalWhole(m)
		if err != nil {
			return nil, err
		}
		all = append(all, doc)
	}
	return all, nil
}

// OfReplay returns the report of a replay.
func OfReplay(r *varvev1.AuditReplayResponse) finding.Report {
	out := finding.Report{Broken: r.DifferingFlows > 0, Gaps: finding.DecodeGaps(r.Doubts...)}
	if len(r.Coverage.GetNodes()) > 0 {
		out.Findings = coverage.Findings(r.Coverage)
	}
	return out
}
