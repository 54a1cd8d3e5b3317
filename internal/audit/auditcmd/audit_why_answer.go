package auditcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// maxDiffLines limits the lines of one change, so that the remedy stays on the screen.
const maxDiffLines = 24

// remedy says how the commands of a diagnosis are offered.
type remedy struct {
	cluster  string           // where they must run, if that is another cluster
	withheld *finding.Finding // if set, it is printed instead of them
	// present is the answer for now, if the answer is about the past.
	present *varvev1.WhyResponse
}

// checkRemedy withholds the commands of an answer about the past, unless the same ones repair the connection now.
func checkRemedy(ctx context.Context, c *api.Client, req *varvev1.WhyRequest, then *varvev1.WhyResponse) remedy {
	commands := then.Diagnosis.GetCommands()
	if req.At == "" || len(commands) == 0 {
		return remedy{}
	}
	present := proto.CloneOf(req)
	present.At = ""
	now, err := c.Audit.Why(ctx, connect.NewRequest(present))
	switch {
	case err != nil:
		return remedy{withheld: &finding.Finding{Kind: finding.NoAnswerNow}}
	case slices.Equal(now.Msg.Diagnosis.GetCommands(), commands):
		return remedy{present: now.Msg}
	case now.Msg.Outcome == "allowed" && !now.Msg.Evidence.GetFailing():
		return remedy{withheld: &finding.Finding{Kind: finding.AllowedNow, Revisions: []uint64{now.Msg.Revision}}}
	case now.Msg.Outcome == "allowed":
		return remedy{withheld: &finding.Finding{Kind: finding.ChangedNow, Reason: "fails"}}
	}
	return remedy{withheld: &finding.Finding{Kind: finding.ChangedNow, Reason: "is denied"}}
}

// showAnswer prints the verdict, each cause with its changed lines, and each remedy, as one paragraph.
func showAnswer(out *output.Printer, w *varvev1.WhyResponse, r remedy) {
	outcome := render.Outcome(out, w.Outcome)
	if finding.First(w.Findings, finding.Failing) != nil {
		outcome += ", but failing"
	}
	fmt.Fprintf(out.Stdout, "%s  %s -> %s, port %s, at %s\n",
		outcome, partyText(out, w.From), partyText(out, w.To), w.Port, out.RevisionAt(w.Revision, w.TimeUnixNs))
	for _, text := range []string{w.Explanation, w.Caveat} {
		if text != "" {
			fmt.Fprintln(out.Stdout, human.Printable(text))
		}
	}
	if rules := finding.In(w.Findings, finding.Rule); len(rules) > 0 {
		fmt.Fprintln(out.Stdout, human.Printable(finding.Text(rules...)))
	}
	if w.Reason == string(verdict.ResultLockdown) {
		showEvidence(out, w.Evidence)
		return // the log has no cause for it
	}
	if isAlarming(w.Evidence) {
		showEvidence(out, w.Evidence)
	} else {
		defer showEvidence(out, w.Evidence)
	}
	if !w.Evidence.GetFailing() { // else the flip would look like the cause
		showFlip(out, w)
	}
	if w.Diagnosis != nil {
		showCauses(out, w)
		showRemedy(out, w.Diagnosis, r)
	}
}

func showFlip(out *output.Printer, w *varvev1.WhyResponse) {
	f := w.Flip
	if f == nil {
		fmt.Fprintf(out.Stdout, "It has been so since the oldest record kept (revision %d).\n", w.HeldFrom)
		return
	}
	before, after := flipWords(out, f)
	if isExpiry(f) {
		fmt.Fprintf(out.Stdout, "Last changed from %s to %s at %s, by no event: the address learned at revision %d expired\n",
			before, after, out.Time(f.TimeUnixNs), f.Event.GetRevision())
		return
	}
	fmt.Fprintf(out.Stdout, "Last changed from %s to %s by %s\n", before, after, eventSentence(out, f.Event))
	showChangedLines(out, f.Event)
	switch {
	case f.Trigger != nil:
		fmt.Fprintf(out.Stdout, "The trigger, but not the cause, was %s\n", eventSentence(out, f.Trigger))
	case len(f.Expired) > 0:
		fmt.Fprintf(out.Stdout, "The trigger, but not the cause, was the end of a TTL at %s.\n", out.Time(f.TimeUnixNs))
	}
}

func eventSentence(out *output.Printer, e *varvev1.AuditEvent) string {
	cells := eventCells(out, e)
	if e.Kept && e.Actor == "" { // the reader may not see the author
		return fmt.Sprintf("revision %s, %s: %s", cells[0], cells[1], cells[3])
	}
	return fmt.Sprintf("revision %s, %s, by %s: %s", cells[0], cells[1], cells[2], cells[3])
}

// showCauses prints what the trial has found, and the causes that the flip has not shown.
func showCauses(out *output.Printer, w *varvev1.WhyResponse) {
	d := w.Diagnosis
	fmt.Fprintln(out.Stdout, d.Text)
	for _, e := range d.Causes {
		shown := e.Revision == w.Flip.GetEvent().GetRevision() && !w.Evidence.GetFailing()
		if !shown || len(d.Causes) > 1 || len(e.Roles) > 0 {
			fmt.Fprintln(out.Stdout, "  "+strings.Join(append([]string{eventSentence(out, e)}, e.Roles...), "; "))
		}
		if !shown {
			showChangedLines(out, e)
		}
	}
}

func showRemedy(out *output.Printer, d *varvev1.AuditDiagnosis, r remedy) {
	if r.withheld != nil {
		if len(d.Commands) > 0 {
			fmt.Fprintln(out.Stdout, finding.Text(r.withheld))
		}
		return
	}
	what := "that change"
	if len(d.Causes) > 1 {
		what = "these changes"
	}
	if r.cluster != "" {
		what += " in cluster " + r.cluster
	}
	for _, command := range d.Commands {
		fmt.Fprintf(out.Stdout, "To undo %s: %s\n", what, command)
	}
	for _, e := range d.AlsoUndone {
		fmt.Fprintf(out.Stdout, "That also undoes %s\n", eventSentence(out, e))
	}
	present := cmp.Or(r.present.GetDiagnosis(), d)
	showEffect(out, present.Effect)
	showAllow(out, present.Allow)
}

// showChangedLines prints the diff of an event without its headers. It names only objects that the event does not.
func showChangedLines(out *output.Printer, e *varvev1.AuditEvent) {
	var lines []string
	all := strings.Split(e.Diff, "\n")
	for i := 0; i < len(all)-1; i++ { // the diff ends with a line break
		name, isHeader := strings.CutPrefix(all[i], "--- ")
		switch {
		case isHeader:
			i += 2 // the other name, and the numbers of the first lines
			if name != e.Stream {
				lines = append(lines, human.Printable(name)+":")
			}
		case strings.HasPrefix(all[i], "@@"):
			lines = append(lines, " ...")
		default:
			lines = append(lines, diffLine(out, all[i]))
		}
	}
	if len(lines) > maxDiffLines+1 {
		more := fmt.Sprintf("... and %d more lines: varve audit diff %d %d", len(lines)-maxDiffLines, e.Revision-1, e.Revision)
		lines = append(lines[:maxDiffLines], more)
	}
	for _, line := range lines {
		fmt.Fprintln(out.Stdout, "    "+line)
	}
}
