package auditcmd

import (
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func auditBisect(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.BisectRequest
	var about varvev1.RequestQuestion
	cmd := &cobra.Command{
		Use:   "bisect --from PARTY --to PARTY --port PORT",
		Short: "Find the event that changed whether a connection is allowed",
		Long: `
Find the last event that changed whether a connection is allowed, or with --since the
first one after that moment. The outcome is allowed, denied, or absent: one end did not
exist. The cause can also be an expired DNS response, for which there is no event. The
exit code is that of the last outcome: 0 allowed, 1 denied or absent, 4 undecided.`,
		Example: `
  varve audit bisect --from web --to db --port 5432
  varve audit bisect --from web --to db --port 5432 --since -24h --all`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Request = cmdline.RequestFromFlags(&about)
			resp, err := c.Audit.Bisect(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			answer := finding.DecodeReport(nil, resp.Msg.Doubts)
			answer.Broken = resp.Msg.Outcome == "denied" || resp.Msg.Outcome == "absent"
			return report.Print(out, resp.Msg, answer, func() { showBisect(out, resp.Msg) })
		}),
	}
	addQuestionFlags(conn, cmd, &req.From, &req.To, &req.Port, &about)
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.Since), "since",
		"find the first change after this moment, instead of the last change: "+cmdline.MomentHelp)
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.At), "at", "look only for changes up to this moment: "+cmdline.MomentHelp)
	cmd.Flags().BoolVar(&req.All, "all", false, "find all changes, not only one")
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("at", cobra.NoFileCompletions)
	return out.WithFlag(cmd)
}

func showBisect(out *output.Printer, r *varvev1.BisectResponse) {
	if r.Reason == string(verdict.ResultLockdown) {
		fmt.Fprintf(out.Stdout, "%s at revision %d by a lockdown, which is no event of the log\n%s\n",
			render.Outcome(out, r.Outcome), r.At, r.Explanation)
		if len(r.Flips) == 0 {
			return
		}
		fmt.Fprintln(out.Stdout)
	}
	if len(r.Flips) == 0 {
		fmt.Fprintf(out.Stdout, "%s at revision %d, and never changed since revision %d\n", render.Outcome(out, r.Outcome), r.At, r.Since)
		if r.Outcome == "absent" && r.Explanation != "" {
			fmt.Fprintln(out.Stdout, r.Explanation)
		}
		return
	}
	g := output.NewGrid("REVISION", "TIME", "ACTOR", "EVENT", "BEFORE", "AFTER").Optional("ACTOR")
	for _, f := range r.Flips {
		cells := eventCells(out, f.Event)
		if _, details, ok := strings.Cut(f.Event.GetAct(), " ("); ok {
			cells[3] += " (" + details
		}
		if isExpiry(f) {
			cells = []string{"-", out.Time(f.TimeUnixNs), "-", "the address learned at revision " + cells[0] + " expires"}
		}
		before, after := flipWords(f, func(outcome string) string { return render.Outcome(out, outcome) })
		g.Add(append(cells, before, after)...)
	}
	out.PrintGrid(g, "")
}
