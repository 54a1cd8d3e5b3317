package cli

import (
	"fmt"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func (a *app) auditBisect() *cobra.Command {
	var req varvev1.BisectRequest
	var about varvev1.RequestQuestion
	cmd := &cobra.Command{
		Use:   "bisect --from PARTY --to PARTY --port PORT",
		Short: "Find the event that changed whether a connection is allowed",
		Long: `
Find the last event that changed whether a connection is allowed, or with --since the
first one after that moment. The outcome is allowed, denied, or absent: one end did not
exist. The cause can also be an expired DNS answer, for which there is no event. The
exit code is 1 if nothing changed.`,
		Example: `
  varve audit bisect --from web --to db --port 5432
  varve audit bisect --from web --to db --port 5432 --since -24h --all`,
		Args: noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Request = requestFromFlags(&about)
			resp, err := c.Audit.Bisect(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			if err := a.print(resp.Msg, func() { a.showBisect(resp.Msg) }); err != nil {
				return err
			}
			if len(resp.Msg.Flips) == 0 {
				return errNo
			}
			return nil
		}),
	}
	a.addQuestionFlags(cmd, &req.From, &req.To, &req.Port, &about)
	cmd.Flags().Var(momentValue{a, &req.Since}, "since", "find the first change after this moment, instead of the last change: "+momentHelp)
	cmd.Flags().Var(momentValue{a, &req.At}, "at", "look only for changes up to this moment: "+momentHelp)
	cmd.Flags().BoolVar(&req.All, "all", false, "find all changes, not only one")
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("at", cobra.NoFileCompletions)
	return a.withOutput(cmd)
}

func (a *app) showBisect(r *varvev1.BisectResponse) {
	if len(r.Flips) == 0 {
		fmt.Fprintf(a.stdout, "%s at revision %d, and never changed since revision %d\n", a.outcome(r.Outcome), r.At, r.Since)
		if r.Outcome == "absent" && r.Explanation != "" {
			fmt.Fprintln(a.stdout, r.Explanation)
		}
		return
	}
	g := newGrid("REVISION", "TIME", "ACTOR", "EVENT", "BEFORE", "AFTER").optional("ACTOR")
	for _, f := range r.Flips {
		cells := a.eventCells(f.Event)
		if isExpiry(f) {
			cells = []string{"-", a.formatTime(f.TimeUnixNs), "-", "the address learned at revision " + cells[0] + " expires"}
		}
		before, after := a.flipWords(f)
		g.add(append(cells, before, after)...)
	}
	a.printGrid(g, "")
}
