package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/policyref"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/upgrades"
	"github.com/varve-net/varve/verdict/finding"
)

// This file has the command `varve audit replay`.

// Command returns `varve audit replay`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AuditReplayRequest
	files := gitops.FolderFlags{Namespace: namespaced.Default}
	var deletes []string
	cmd := &cobra.Command{
		Use:   "replay [DIR... | FILE] [--delete POLICY] [--correction NAME]",
		Short: "Find recorded flows that a change would cut or let pass",
		Long: strings.TrimSpace(`
Find the recorded flows of all nodes that a change would handle differently. Nothing is
changed.

With a folder, it tests what 'varve apply' with the same flags would do now: policies,
labels, Services and --prune. A client that has reached a backend of a Service dials that
Service again. Open connections and health checks count too.

With one file of policies, or with --delete, it also evaluates each flow at the revision
at which it was seen, as if the change had always held.

With --correction, it tests what 'varve cluster corrections enable' would do now.

A flow is undecided if the record lacks something that the change depends on, such as the
requests on a port that had no HTTP rule. The exit code is 1 if a verdict differs. It is 4
if none is known to, but varve could not see everything.

With --log no agent is needed. Give a state directory; or an exported log, and with
--log-flows a copy of a state directory's folder "flows".
` + policyref.Help),
		Example: `
  varve audit replay --prune cluster/ --since 7d
  varve audit replay lockdown.yaml --since 24h
  varve audit replay --delete cnp/shop/guard --since 2026-03-01
  sed s/5432/5433/ db.yaml | varve audit replay - --since 1h -o json`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args)+len(deletes) == 0 && !cmd.Flags().Changed("filename") && req.Correction == "" {
				return exit.Usagef("no policies to test; give a manifest, a folder, or --delete POLICY")
			}
			return nil
		},
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 0 || cmd.Flags().Changed("filename") {
				f, err := files.Read(out, cmd, args)
				if err != nil {
					return err
				}
				f.AskReplay(&req)
			}
			refs, err := policyref.Find(cmd.Context(), conn, cmd, deletes, "", false)
			if err != nil {
				return err
			}
			for _, ref := range refs {
				req.Delete = append(req.Delete, ref.PB())
			}
			result, err := replayWithProgress(cmd.Context(), out, c, &req)
			if err != nil {
				return err
			}
			defer gitops.WarnOfFolder(out, result.Plan)
			return report.Print(out, result, report.OfReplay(result), func() { showReplay(out, result) })
		}),
	}
	files.AddTo(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&deletes, "delete", nil, "test what happens without this policy")
	flags.StringVar(&req.Correction, "correction", "", "test the correction with this name, which waits for an admin")
	flags.Var(cmdline.TimeFlag(out, &req.Since, ""), "since",
		"test flows seen since this `time`: "+cmdline.TimeHelp+" (default all recorded flows)")
	flags.Var(cmdline.UntilFlag(out, &req.Until), "until", "test flows seen until this `time`")
	flags.BoolVar(&req.ThisNode, "this-node", false, "test only the flows that this node has recorded")
	_ = cmd.RegisterFlagCompletionFunc("delete", complete.Each(conn, complete.Policies))
	_ = cmd.RegisterFlagCompletionFunc("correction", // the flag exists
		cobra.FixedCompletions(finding.Strings(upgrades.ImpactOfCorrections()...), cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("until", cobra.NoFileCompletions)
	return out.WithFlag(cmd)
}

// replayWithProgress runs a replay, and draws a progress bar meanwhile.
func replayWithProgress(
	ctx context.Context, out *output.Printer, c *api.Client, req *varvev1.AuditReplayRequest,
) (*varvev1.AuditReplayResponse, error) {
	stream, err := c.WhatIf.Replay(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	bar := out.NewBar("")
	defer bar.Clear()
	for stream.Receive() {
		u := stream.Msg()
		if u.Result != nil {
			return u.Result, nil
		}
		bar.What = fmt.Sprintf("flows, %s done", human.Plural(int(u.NodesDone), "node"))
		bar.Set(int(min(u.Judged, u.Found)), int(u.Found))
	}
	return nil, cmp.Or(stream.Err(), errors.New("the agent's answer has ended without a result"))
}

func showReplay(out *output.Printer, r *varvev1.AuditReplayResponse) {
	switch {
	case len(r.Groups) == 0 && len(r.Doubts) > 0:
		fmt.Fprintln(out.Stdout, out.Colors.Bad.Sprint("The answer is undecided.")+" No flow is known to change, but some may.")
	case len(r.Coverage.GetNodes()) == 0:
		fmt.Fprintln(out.Stdout, out.Colors.Good.Sprint("No object would change, and so no flow would."))
		return
	case len(r.Groups) == 0:
		fmt.Fprintln(out.Stdout, out.Colors.Good.Sprint("No recorded flow would have been allowed or denied differently."))
	default:
		fmt.Fprintf(out.Stdout, "%s, seen %s, would have been allowed or denied differently:\n\n",
			out.Colors.Bad.Sprint(human.Plural(int(r.DifferingFlows), "flow")), human.Times(r.DifferingEvents))
		g := output.NewGrid("FROM", "TO", "PORT", "WAS", "WOULD BE", "FLOWS", "SEEN", "LAST", "BECAUSE", "FOR EXAMPLE").
			Optional("FOR EXAMPLE", "LAST", "SEEN", "FLOWS")
		for _, x := range r.Groups {
			g.Add(x.From, x.To, x.Port, render.Outcome(out, x.Was), render.Outcome(out, x.Is), human.Number(x.Flows),
				human.Number(x.Events), out.Time(x.LastUnixNs), human.OrDash(x.Because), x.Samples[0])
		}
		out.PrintGrid(g, "")
	}
	showUndecided(out, r)
	fmt.Fprintln(out.Stdout)
	if objects := r.Plan.GetObjects(); len(objects) > 1 {
		fmt.Fprintf(out.Stdout, "Objects: %s\n", gitops.FolderCounts(objects))
	}
	fmt.Fprintf(out.Stdout, "Tested: %s, seen %s\n", human.Plural(int(r.Flows), "distinct flow"), human.Times(r.Events))
	for _, note := range []struct {
		n    uint64
		text string
	}{
		{r.Skipped, "dropped for reasons that policies do not affect"},
		{r.Unexplained, "not explained by the policies of that time, for example because these were just changing: not compared"},
		{r.TooOld, "so old that the log has no state for them: not compared"},
	} {
		if note.n > 0 {
			fmt.Fprintf(out.Stdout, "  %s %s\n", human.Plural(int(note.n), "event"), note.text)
		}
	}
}

// showUndecided lists the flows for which the record lacks something. The gaps have the groups that stand for unknown flows.
func showUndecided(out *output.Printer, r *varvev1.AuditReplayResponse) {
	groups := slices.DeleteFunc(slices.Clone(r.UndecidedGroups), func(x *varvev1.AuditReplayGroup) bool { return x.Flows == 0 })
	if len(groups) == 0 {
		return
	}
	fmt.Fprintf(out.Stdout, "\n%s, because the record lacks something that the change depends on:\n\n",
		out.Colors.Bad.Sprint("Undecided"))
	g := output.NewGrid("FROM", "TO", "PORT", "WAS", "NOT RECORDED", "FLOWS", "SEEN", "RULES", "FOR EXAMPLE").
		Optional("FOR EXAMPLE", "SEEN", "FLOWS")
	for _, x := range groups {
		g.Add(x.From, x.To, x.Port, render.Outcome(out, x.Was), strings.Join(x.Missing, ", "), human.Number(x.Flows), human.Number(x.Events),
			human.OrDash(x.Because), x.Samples[0])
	}
	out.PrintGrid(g, "")
	if slices.ContainsFunc(groups, func(x *varvev1.AuditReplayGroup) bool { return len(x.Named.GetRules()) > 0 }) {
		fmt.Fprintln(out.Stdout, "\nTo record more, apply the new rules in audit mode for a while, and replay only that time.")
	}
}
