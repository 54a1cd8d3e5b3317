package status

import (
	"cmp"
	"fmt"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// showLimit prints the status for a reader who sees only some namespaces. It has no checks, so it is never a success.
func showLimit(out *output.Printer, s *varvev1.StatusResponse) error {
	namespaces := cmp.Or(strings.Join(s.Limit.Namespaces, ", "), "none")
	if s.Limit.AllNamespaces {
		namespaces = "all"
	}
	unseen := finding.Gap{Kind: finding.NotTested, Name: "health", Detail: "only a reader of the whole cluster sees it"}
	err := out.Print(s, func() {
		g := output.NewGrid()
		g.Add("Version", s.Version)
		g.Add("Cluster", fmt.Sprintf("%s, at revision %d", s.Cluster, s.Revision))
		g.Add("Your namespaces", namespaces)
		g.Add("Health", "not known: "+unseen.Detail)
		out.PrintGrid(g, "")
	})
	return cmp.Or(err, report.Exit(finding.NewReport(unseen)))
}
