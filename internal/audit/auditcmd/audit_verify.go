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
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/cli/witnessflag"
	"github.com/varve-net/varve/verdict/finding"
)

func auditVerify(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AuditVerifyRequest
	var witnesses *witnessflag.Flag
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Check that the log explains everything this node ever enforced",
		Long: strings.TrimSpace(`
This node records the digest of its tables whenever new ones are in force, and keeps at
least the newest 32,768 digests. This command computes the tables again from the log and
compares. The exit code is 1 if a digest differs, and else 4 if the log has deleted the
events of one; --since leaves those out.

With --witness it also compares what a node signed of itself (` + "`varve log head`" + `): the past
up to then, the state, and the tables that it had in force. With --log it compares only
such heads; by default those in the cluster's archive.`),
		Example: "  varve audit verify\n  varve audit verify --since -2h",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			var err error
			req.Witnesses, err = witnesses.Lines()
			if err != nil {
				return err
			}
			resp, err := c.Audit.Verify(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			r := verifyReport(resp.Msg, conn.Archive != "")
			return report.PrintBeside(out, resp.Msg, r, func() { showAuditVerify(conn, out, resp.Msg, r) })
		}),
	}
	cmd.Flags().Var(cmdline.FirstMomentFlag(out, &req.Since), "since", "only from this revision or time on: "+cmdline.MomentHelp)
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.Until), "until", "only up to this revision or time")
	for _, flag := range []string{"since", "until"} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.NoFileCompletions)
	}
	witnesses = witnessflag.Add(conn, cmd)
	return out.WithFlag(cmd)
}

// verifyReport returns what a verification says. Of an archive, only heads were compared.
func verifyReport(v *varvev1.AuditVerifyResponse, ofArchive bool) finding.Report {
	r := witnessflag.Report(v.Testimonies)
	r.Broken = r.Broken || len(v.Mismatches) > 0
	if v.Skipped == 0 || ofArchive {
		return r
	}
	detail := "the log has deleted their events"
	if v.Compared > 0 {
		detail += fmt.Sprintf("; to leave them out, give --since %d", v.First)
	}
	r.Add(finding.Gap{Kind: finding.NotTested, Name: "of " + human.Plural(int(v.Skipped), "set") + " of tables", Detail: detail})
	return r
}

func showAuditVerify(conn *connection.Connection, out *output.Printer, r *varvev1.AuditVerifyResponse, answer finding.Report) {
	g := output.NewGrid()
	if conn.Archive == "" { // the heads in an archive are those of all its leaders
		g.Add("Node", r.Node)
	}
	g.Add("Compared", fmt.Sprintf("%s, of revisions %d to %d", human.Plural(int(r.Compared), "set")+" of tables", r.First, r.Last))
	if r.Skipped > 0 {
		g.Add("No longer kept", human.Number(r.Skipped))
	}
	verdict := out.Colors.Good.Sprint("the log explains everything that was in force")
	if len(answer.Gaps) > 0 {
		verdict = out.Colors.Warn.Sprint("undecided: nothing differs, but not all could be compared")
	}
	if len(r.Mismatches) > 0 {
		verdict = out.Colors.Bad.Sprintf("%s differ", human.Plural(len(r.Mismatches), "set"))
	}
	if conn.Archive != "" && answer.Broken {
		verdict = out.Colors.Bad.Sprint("the log does not explain what the nodes have signed")
	}
	g.Add("Verdict", verdict)
	out.PrintGrid(g, "")
	witnessflag.ShowResults(out, r.Testimonies)
	if len(r.Mismatches) == 0 {
		return
	}
	g = output.NewGrid("REVISION", "IN FORCE SINCE", "RECORDED", "FROM THE LOG")
	for _, m := range r.Mismatches {
		g.Add(human.Number(m.Revision), out.Time(m.TimeUnixNs), human.ShortHash(m.RecordedDigest), human.ShortHash(m.ReplayedDigest))
	}
	out.PrintGrid(g, "")
}
