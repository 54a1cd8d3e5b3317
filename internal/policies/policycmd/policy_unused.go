package policycmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/verdict/finding"
)

func policyUnused(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var since string
	cmd := &cobra.Command{
		Use:   "unused",
		Short: "List rules that are idle, shadowed by others, or select nobody",
		Long: strings.TrimSpace(`
List the rules of the cluster's policies that can go:

  idle            no connection of the period has used it, and no open one does
  shadowed        other rules admit or deny all that it applies to
  selects-nobody  its policy or its peers have matched nobody in the period

Read the cautions and warnings before you remove a rule. Nothing is changed. The
exit code is 1 if a rule is listed, and 4 if varve could not see something that may
change the list, such as the flows of a node. With --log no agent is needed.`),
		Example: `
  varve policy unused
  varve policy unused --since 24h -n shop
  varve policy unused -o json`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			namespace, _ := cmd.Flags().GetString("namespace")
			req := &varvev1.UnusedRulesRequest{Since: since, Namespace: namespace}
			resp, err := report.AskWithProgress[varvev1.UnusedRulesResponse](cmd.Context(), out, req, c.Rules.UnusedWithProgress)
			if err != nil {
				return err
			}
			r := resp.Msg
			answer := finding.DecodeReport(nil, r.Doubts)
			answer.Broken = len(r.Rules) > 0 && len(r.Doubts) == 0 // a gap may hide the use of a rule
			if r.Coverage != nil {
				answer.Findings = coverage.Findings(r.Coverage)
			}
			err = report.Print(out, r, answer, func() { showUnused(out, r) })
			for _, w := range r.Warnings {
				if !slices.ContainsFunc(r.Doubts, func(f *findingpb.Finding) bool { return f.Text == w }) {
					out.Warn(w)
				}
			}
			return err
		}),
	}
	cmd.Flags().Var(cmdline.TimeFlag(out, &since, "7d"), "since",
		"the period begins at this `time`: "+cmdline.TimeHelp)
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), "")
}

func showUnused(out *output.Printer, r *varvev1.UnusedRulesResponse) {
	g := output.NewGrid("RULE", "FINDING", "LAST USED", "WHY")
	for _, x := range r.Rules {
		last, why := "-", x.Because
		if x.LastUsedUnixNs != 0 {
			last = out.Time(x.LastUsedUnixNs)
		}
		if len(x.ShadowedBy) > 0 {
			why += ": " + strings.Join(human.FirstOf(x.ShadowedBy, "more"), ", ")
		}
		if len(x.Cautions) > 0 {
			why += ". " + out.Colors.Warn.Sprint("Caution:") + " " + strings.Join(x.Cautions, "; ")
		}
		g.Add(x.Rule, x.Kind, last, why)
	}
	switch {
	case len(r.Rules) > 0:
		out.PrintGrid(g, "")
	case len(r.Doubts) > 0:
		fmt.Fprintln(out.Stdout, "No unused rule was found, but the answer is incomplete.")
	default:
		fmt.Fprintln(out.Stdout, out.Colors.Good.Sprint("No rule is unused."))
	}
	fmt.Fprintln(out.Stdout)
}
