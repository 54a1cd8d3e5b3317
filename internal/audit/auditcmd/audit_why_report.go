package auditcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// reportOf returns the report of an answer.
func reportOf(w *varvev1.WhyResponse) finding.Report {
	r := finding.DecodeReport(w.Findings, w.Doubts)
	r.Broken = w.Outcome == "denied" || w.Evidence.GetFailing()
	return r
}

// withOthers adds to a report what the logs of other clusters say.
func withOthers(r finding.Report, others []*varvev1.ClusterWhy) finding.Report {
	for _, o := range others {
		other := reportOf(o.Why)
		r.Gaps = slices.Concat(r.Gaps, other.Gaps)
		r.Broken = r.Broken || other.Broken || !o.Proven
	}
	return r
}

// withRemedy replaces the remedies of a report, and what was tried for them.
func withRemedy(r finding.Report, remedy ...finding.Finding) finding.Report {
	r.Findings = append(finding.Without(r.Findings, finding.Remedy, finding.Trial), remedy...)
	return r
}

// withPresentRemedy returns the report of an answer about the past. It has commands only if the same ones repair the present.
func withPresentRemedy(ctx context.Context, c *api.Client, req *varvev1.WhyRequest, then *varvev1.WhyResponse) finding.Report {
	r, commands := reportOf(then), then.Diagnosis.GetCommands()
	if len(commands) == 0 {
		return r
	}
	present := proto.CloneOf(req)
	present.At = ""
	now, err := c.Audit.Why(ctx, connect.NewRequest(present))
	switch {
	case err != nil:
		return withRemedy(r, finding.NoAnswerNow)
	case slices.Equal(now.Msg.Diagnosis.GetCommands(), commands):
		return withRemedy(r, finding.In(reportOf(now.Msg).Findings, finding.Remedy, finding.Trial)...)
	case now.Msg.Outcome != "allowed":
		return withRemedy(r, finding.ChangedNow{State: "is denied"})
	case now.Msg.Evidence.GetFailing():
		return withRemedy(r, finding.ChangedNow{State: "fails"})
	}
	return withRemedy(r, finding.AllowedNow{Revision: log.Revision(now.Msg.Revision)})
}

// withEvents returns the wide report. It has each event in full, and examples of side effects.
func withEvents(r finding.Report, w *varvev1.WhyResponse) finding.Report {
	var all []finding.Finding
	for _, f := range r.Findings {
		all = append(all, finding.WithoutDiff(f))
	}
	showsFlip := !w.Evidence.GetFailing() && w.Reason != string(verdict.ResultLockdown) // else it would look like the cause
	if showsFlip {
		all = append(all, lastChange(w)...)
	}
	for _, e := range w.Diagnosis.GetCauses() {
		if !showsFlip || e.Revision != w.Flip.GetEvent().GetRevision() || len(e.Roles) > 0 {
			all = append(all, eventFinding(finding.OneCause, e))
		}
	}
	if finding.Contains[finding.Undo](all) {
		for _, e := range w.Diagnosis.GetAlsoUndone() {
			all = append(all, eventFinding(finding.AlsoUndone, e))
		}
		all = append(all, finding.Examples{Remedy: "the undo", All: finding.Decode(w.Diagnosis.GetEffect().GetChanges()...)})
	}
	r.Findings = append(all, finding.Examples{Remedy: "the policy", All: finding.Decode(w.Diagnosis.GetAllow().GetEffect().GetChanges()...)})
	return r
}

// lastChange says when the outcome has last changed, and by what.
func lastChange(w *varvev1.WhyResponse) []finding.Finding {
	f := w.Flip
	switch {
	case f == nil:
		return finding.Of(finding.Unchanged{Revision: log.Revision(w.HeldFrom)})
	case isExpiry(f):
		return finding.Of(finding.EndOfTTL{TimeNS: f.TimeUnixNs})
	}
	last := eventFinding(finding.LastChange, f.Event)
	before, after := flipWords(f, func(outcome string) string { return outcome })
	last.Results = fmt.Sprintf("from %s to %s", before, after)
	switch {
	case f.Trigger != nil:
		return finding.Of(last, eventFinding(finding.Trigger, f.Trigger))
	case len(f.Expired) > 0:
		return []finding.Finding{last, finding.EndOfTTL{TimeNS: f.TimeUnixNs}}
	}
	return finding.Of(last)
}

func eventFinding(kind finding.Kind[finding.Event], e *varvev1.AuditEvent) finding.Event {
	f := finding.Event{Kind: kind, Revision: log.Revision(e.Revision), TimeNS: e.TimeUnixNs, Text: e.Text, Diff: diffLines(e)}
	if e.Actor != "" {
		f.Author = render.Actor(e)
	}
	if !e.Kept {
		f.Text = "the log no longer has it"
	}
	if kind == finding.OneCause {
		f.Text = strings.Join(append([]string{f.Text}, e.Roles...), "; ")
	}
	return f
}

// maxDiffLines limits the lines of one change, so that the remedy stays on the screen.
const maxDiffLines = 24

// diffLines returns the diff of an event without its headers. It names only objects that the event does not.
func diffLines(e *varvev1.AuditEvent) string {
	var lines []string
	all := strings.Split(e.Diff, "\n")
	for i := 0; i < len(all)-1; i++ { // the diff ends with a line break
		name, isHeader := strings.CutPrefix(all[i], "--- ")
		switch {
		case isHeader:
			i += 2 // the other name, and the numbers of the first lines
			if name != e.Stream {
				lines = append(lines, name+":")
			}
		case strings.HasPrefix(all[i], "@@"):
			lines = append(lines, " ...")
		default:
			lines = append(lines, all[i])
		}
	}
	if len(lines) > maxDiffLines+1 {
		more := fmt.Sprintf("... and %d more lines: varve audit diff %d %d", len(lines)-maxDiffLines, e.Revision-1, e.Revision)
		lines = append(lines[:maxDiffLines], more)
	}
	return strings.Join(lines, "\n")
}
