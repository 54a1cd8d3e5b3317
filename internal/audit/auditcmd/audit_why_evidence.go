package auditcmd

import (
	"fmt"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// maxBackends limits the rows of the table of backends.
const maxBackends = 20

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
