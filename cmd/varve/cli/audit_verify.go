package cli

import (
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func (a *app) auditVerify() *cobra.Command {
	var req varvev1.AuditVerifyRequest
	var witnesses *witnessFlag
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Check that the log explains everything this node ever enforced",
		Long: strings.TrimSpace(`
This node records the digest of its tables whenever new ones are in force, and keeps at
least the newest 32,768 digests. This command computes the tables again from the log and
compares. The exit code is 1 if a digest differs.

With --witness it also compares what a node signed of itself (` + "`varve log head`" + `): the past
up to then, the state, and the tables that it had in force. With --log it compares only
such heads; by default those in the cluster's archive.`),
		Example: "  varve audit verify\n  varve audit verify --since -2h",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			var err error
			if req.Witnesses, err = witnesses.lines(); err != nil {
				return err
			}
			resp, err := c.Audit.Verify(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			if err := a.print(resp.Msg, func() { a.showAuditVerify(resp.Msg) }); err != nil {
				return err
			}
			if len(resp.Msg.Mismatches) > 0 || !witnessesAgree(resp.Msg.Testimonies) {
				return errNo
			}
			return nil
		}),
	}
	cmd.Flags().Var(momentValue{a, &req.Since}, "since", "only from this revision or time on: "+momentHelp)
	cmd.Flags().Var(momentValue{a, &req.Until}, "until", "only up to this revision or time")
	for _, flag := range []string{"since", "until"} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.NoFileCompletions)
	}
	witnesses = a.withWitness(cmd)
	return a.withOutput(cmd)
}

func (a *app) showAuditVerify(r *varvev1.AuditVerifyResponse) {
	g := newGrid()
	if a.archive == "" { // the heads in an archive are those of all its leaders
		g.add("Node", r.Node)
	}
	g.add("Compared", fmt.Sprintf("%s, of revisions %d to %d", plural(int(r.Compared), "set")+" of tables", r.First, r.Last))
	if r.Skipped > 0 {
		g.add("No longer kept", number(r.Skipped))
	}
	verdict := a.colors.good.Sprint("the log explains everything that was in force")
	if len(r.Mismatches) > 0 {
		verdict = a.colors.bad.Sprintf("%s differ", plural(len(r.Mismatches), "set"))
	}
	if a.archive != "" && !witnessesAgree(r.Testimonies) {
		verdict = a.colors.bad.Sprint("the log does not explain what the nodes have signed")
	}
	g.add("Verdict", verdict)
	a.printGrid(g, "")
	a.showWitnessResults(r.Testimonies)
	if len(r.Mismatches) == 0 {
		return
	}
	g = newGrid("REVISION", "IN FORCE SINCE", "RECORDED", "FROM THE LOG")
	for _, m := range r.Mismatches {
		g.add(number(m.Revision), a.formatTime(m.TimeUnixNs), shortHash(m.RecordedDigest), shortHash(m.ReplayedDigest))
	}
	a.printGrid(g, "")
}
