package reach

import (
	"cmp"
	"context"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/cli/witnessflag"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/verdict/finding"
)

func command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListReachRequest
	var heads *witnessflag.Flag
	cmd := &cobra.Command{
		Use:   "reach",
		Short: "List who could connect in a period, and who allowed it",
		Long: `
List all that could connect to --to, or all that --from could connect to, at any time in a
period. A row has the peers, the ports, the changes that opened and closed it, and its use.
A rule that lived for a second has its row. A rollout does not split one.

With --hops it lists the shortest paths from --from to --to through other workloads.

-o html and -o csv give a document for auditors. It also has the assertions and their
violations, each change with its author, the gaps, and a signed head of the log.

The exit code is 0, or 4 if varve could not see all of the period.`,
		Example: `
  varve audit reach --to shop/db --since 90d
  varve audit reach --from namespace:shop --to world --at now
  varve audit reach --from world --to shop/db --port 5432 --hops 4
  varve audit reach --to namespace:shop --since 90d -o html`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if err := askForDocument(cmd.Context(), conn, out, heads, &req); err != nil {
				return err
			}
			resp, err := c.Reach.List(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			r := resp.Msg
			answer := finding.Report{Findings: finding.Decode(r.Findings...), Gaps: finding.DecodeGaps(r.Doubts...)}
			if req.Document {
				return cmp.Or(newDocument(&req, r, answer).write(out), report.Exit(answer))
			}
			return report.Print(out, r, answer, func() { printer{out, &req, r}.show() })
		}),
	}
	heads = witnessflag.Add(conn, cmd)
	flags := cmd.Flags()
	flags.StringVar(&req.To, "to", "", "servers: "+timeline.EndSyntax+" (default anybody)")
	flags.StringVar(&req.From, "from", "", "clients: as --to, but no DNS name (default anybody)")
	flags.StringVar(&req.Port, "port", "", "only this port of the servers or Service: 5432 (TCP), 53/udp, 8/icmp, or gre for portless ones")
	flags.Var(cmdline.FirstMomentFlag(out, &req.Since), "since", "from this revision or time on (default the whole log): "+cmdline.MomentHelp)
	flags.Var(cmdline.MomentFlag(out, &req.Until), "until", "up to this revision or time (default now)")
	flags.Uint32Var(&req.Hops, "hops", 1, "the most connections in a path, up to 8")
	cmd.MarkFlagsOneRequired("to", "from")
	for _, name := range []string{"from", "to"} {
		_ = cmd.RegisterFlagCompletionFunc(name, complete.Flag(conn, complete.Endpoints)) // the flag exists
	}
	for _, name := range []string{"port", "since", "until", "hops"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions) // the flag exists
	}
	return cmdline.WithAt(out, out.WithFlag(cmd, formatHTML, formatCSV), &req.At)
}

// askForDocument completes a request if the output format is that of a document.
func askForDocument(
	ctx context.Context, conn *connection.Connection, out *output.Printer, heads *witnessflag.Flag, req *varvev1.ListReachRequest,
) (err error) {
	req.Document = out.Format == formatHTML || out.Format == formatCSV
	switch {
	case len(heads.Given) > 0 && !req.Document:
		return exit.Usagef("--witness: only a document has a head; add -o html or -o csv")
	case len(heads.Given) > 0:
		req.Witnesses, err = heads.Lines()
	case req.Document:
		req.Witnesses, err = conn.StoredHeads(ctx)
	}
	return err
}
