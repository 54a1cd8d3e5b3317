package upgrades

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// CorrectionsCommand returns `varve cluster corrections`.
func CorrectionsCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var at string
	cmd := &cobra.Command{
		Use:   "corrections",
		Short: "Show which corrected rules hold, and since which revision",
		Long: `
Show the corrected rules that this version knows, and the revision since which each
one holds. A new cluster has all of them. An upgraded cluster enables a correction by
itself when every node runs a version that knows it. "varve cluster upgrade" shows those
that also wait for the finish of the upgrade. A correction that would change the verdict
of a workload or a node waits for "varve cluster corrections enable", and this command
lists such connections. Earlier revisions keep the old rule.`,
		Example: "  varve cluster corrections\n  varve cluster corrections --at -1d",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Audit.Corrections, &varvev1.CorrectionsRequest{At: at}, func(r *varvev1.CorrectionsResponse) {
				out.PrintMoment(r.At)
				g := output.NewGrid("NAME", "SINCE", "RULE")
				for _, x := range r.Corrections {
					since := "not yet"
					if x.Since != 0 {
						since = human.Number(x.Since)
					}
					g.Add(x.Name, since, x.Rule)
				}
				out.PrintGrid(g, "no corrections")
				for _, x := range r.Corrections {
					if len(x.Changes) > 0 {
						fmt.Fprintf(out.Stdout, "\n%s waits for an admin, because of connections such as these:\n  %s\n",
							x.Name, strings.Join(x.Changes, "\n  "))
					}
				}
			})
		}),
	}
	cmd.AddCommand(clusterCorrectionsEnable(conn, out))
	return cmdline.WithAt(out, out.WithFlag(cmd), &at)
}

func clusterCorrectionsEnable(conn *connection.Connection, out *output.Printer) *cobra.Command {
	names := finding.Strings(ImpactOfCorrections()...)
	return out.WithFlag(&cobra.Command{
		Use:   "enable NAME",
		Short: "Enable a correction that waits for an admin",
		Long: `
Enable a correction that changes the verdict of some connections. All nodes must know it.
It cannot be disabled again.

Before that, "varve cluster corrections" lists these connections, and "varve audit replay
--correction CORRECTION" lists the recorded flows among them. If you change the policies so
that none is left, the cluster enables the correction by itself.` + report.ChangeHelp,
		Example:   "  varve cluster corrections enable l7-without-isolation",
		ValidArgs: names,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || !slices.Contains(names, args[0]) {
				return exit.Usagef("give the name %s; the cluster enables all other corrections by itself", strings.Join(names, " or "))
			}
			enabled := &eventpb.CorrectionsEnabled{Corrections: fsm.NameCorrections(ImpactOfCorrections()[slices.Index(names, args[0])])}
			return report.AppendChange(conn, out, cmd, &varvev1.AppendRequest{
				Events: []*eventpb.Event{{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}}},
			})
		},
	})
}
