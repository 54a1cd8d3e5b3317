package auditcmd

import (
	"fmt"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// maxBackends limits the rows of the table of backends.
const maxBackends = 20

// isAlarming reports whether the evidence says something else than the verdict.
func isAlarming(e *varvev1.AuditEvidence) bool { return e.GetFailing() || e.GetDisagrees() }

// showEvidence prints what has happened to the packets. e may be nil.
func showEvidence(out *output.Printer, e *varvev1.AuditEvidence) {
	if e == nil {
		return
	}
	text := human.Printable(e.Text)
	if isAlarming(e) {
		text = out.Colors.Warn.Sprint(text)
	}
	fmt.Fprintln(out.Stdout, text)
	for _, change := range e.Changes {
		fmt.Fprintf(out.Stdout, "Since it last worked: %s\n", eventSentence(out, change))
	}
}

// showBackends prints the counts of each server, unless the sentence about all has said the same.
func showBackends(out *output.Printer, w *varvev1.WhyResponse) {
	all := w.Evidence.GetBackends()
	if len(all) == 0 || (len(all) == 1 && w.Service == nil) {
		return
	}
	g := output.NewGrid("SERVER", "ADDRESS", "NODE", "ANSWERED", "REFUSED", "UNANSWERED", "DROPPED", "LAST WORKED", "NOTE").
		Optional("NODE", "NOTE")
	for _, b := range all[:min(len(all), maxBackends)] {
		worked, note := "-", "-"
		if b.WorkedUnixNs != 0 {
			worked = out.Time(b.WorkedUnixNs)
		}
		if b.Failing {
			note = "fails"
		}
		if b.Former {
			note = "earlier server"
		}
		g.Add(human.OrDash(b.Name), human.OrDash(b.Address), human.OrDash(b.Node),
			fmt.Sprint(b.Answered), fmt.Sprint(b.Refused), fmt.Sprint(b.Unanswered), fmt.Sprint(b.Dropped), worked, note)
	}
	out.PrintGrid(g, "")
	if more := len(all) - maxBackends; more > 0 {
		fmt.Fprintf(out.Stdout, "... and %d more; -o json has all\n", more)
	}
	fmt.Fprintln(out.Stdout)
}

// showEffect prints what else a remedy does.
func showEffect(out *output.Printer, e *varvev1.AuditEffect) {
	if e == nil {
		return
	}
	fmt.Fprintln(out.Stdout, e.Text)
	for _, example := range e.Examples {
		fmt.Fprintln(out.Stdout, "    "+human.Printable(example))
	}
}

// showAllow prints the narrowest policy, so that it can be pasted into a shell.
func showAllow(out *output.Printer, a *varvev1.AuditAllow) {
	if a == nil {
		return
	}
	fmt.Fprintf(out.Stdout, "To allow just this connection:\n%s\n", a.Command)
	showEffect(out, a.Effect)
}
