package auditcmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/verdict/finding"
)

// showBrief prints the short answer.
func showBrief(out *output.Printer, w *varvev1.WhyResponse, r remedy) {
	all := w.Findings
	switch {
	case r.withheld != nil && len(w.Diagnosis.GetCommands()) > 0:
		all = append(finding.Without(all, finding.Remedy, finding.Trial), r.withheld)
	case r.present != nil:
		all = slices.Concat(finding.Without(all, finding.Remedy, finding.Trial), finding.In(r.present.Findings, finding.Remedy, finding.Trial))
	}
	if r.cluster != "" && r.withheld == nil && len(finding.In(all, finding.Remedy)) > 0 {
		all = append(slices.Clip(all), &finding.Finding{Kind: finding.InCluster, Name: r.cluster})
	}
	for i, line := range finding.Lines(finding.Rank(all), clockOf(out)) {
		text := line.Text
		switch {
		case i == 0:
			text = render.Outcome(out, w.Outcome) + strings.TrimPrefix(text, w.Outcome)
		case line.Part == finding.Failure:
			text = out.Colors.Warn.Sprint(text)
		case line.InBlock && line.Part == finding.Cause:
			text = finding.Indent + diffLine(out, strings.TrimPrefix(text, finding.Indent))
		}
		fmt.Fprintln(out.Stdout, text)
	}
}

// clockOf writes times as --at takes them. It leaves out the date where --at would choose the same.
func clockOf(out *output.Printer) finding.Clock {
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
