package auditcmd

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
	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/cmd/varve/internal/complete"
	"github.com/varve-net/varve/cmd/varve/internal/connection"
	"github.com/varve-net/varve/cmd/varve/internal/exit"
	"github.com/varve-net/varve/cmd/varve/internal/fileargs"
	"github.com/varve-net/varve/cmd/varve/internal/human"
	"github.com/varve-net/varve/cmd/varve/internal/namespaced"
	"github.com/varve-net/varve/cmd/varve/internal/output"
	"github.com/varve-net/varve/cmd/varve/internal/policyref"
	"github.com/varve-net/varve/cmd/varve/internal/render"
	"github.com/varve-net/varve/internal/input"
)

func auditReplay(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AuditReplayRequest
	var deletes []string
	cmd := &cobra.Command{
		Use:   "replay [FILE] [--delete POLICY]",
		Short: "Find recorded flows that other policies would handle differently",
		Long: strings.TrimSpace(`
Find recorded flows of all nodes that other policies would have handled differently: with
the policies of a manifest, or without those of --delete. Each flow is evaluated at the
revision at which it was seen. Flows and health checks that the change would cut if it
were applied now are reported too. The answer says which nodes and period it covers, and
shows gaps in the records. Nothing is changed.

A flow is undecided if the record lacks something that the policies would look at, such
as the requests on a port that had no HTTP rule. The effect of a changed Service or
Namespace in the manifest is undecided too. The exit code is 1 if any verdict differs,
4 if none does but something is undecided or flows of the period are gone, and 4 if a
node does not answer.

With --log no agent is needed. Give a state directory; or an exported log, and with
--log-flows a copy of a state directory's folder "flows".
` + policyref.Help),
		Example: `
  varve audit replay lockdown.yaml --since 24h
  varve audit replay --delete cnp/shop/guard --since 2026-03-01
  sed s/5432/5433/ db.yaml | varve audit replay - --since 1h -o json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return exit.Usagef("give one manifest, not %d; it may hold several policies", len(args))
			}
			if len(args) == 0 && len(deletes) == 0 {
				return exit.Usagef("no policies to test; give a manifest, or --delete POLICY")
			}
			return nil
		},
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				manifests, err := fileargs.ReadManifests(out, cmd, args, input.Policy, exit.No)
				if err != nil {
					return err
				}
				if len(manifests) != 1 {
					return exit.Usagef("%s: give one file, not a directory of %d", args[0], len(manifests))
				}
				req.Manifest, req.Source = string(manifests[0].Text), manifests[0].Name
				var passed input.PassedOver // the answer has no warnings
				for o, err := range manifests[0].Objects() {
					if err == nil { // else the agent reports it
						passed.Add(o, input.Policy)
					}
				}
				fileargs.WarnPassedOver(out, &passed)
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
			if err := out.Print(result, func() { showReplay(out, result) }); err != nil {
				return err
			}
			if len(result.UndecidedGroups) > 0 {
				err = &exit.Error{Code: exit.Incomplete}
			}
			return exit.OfReplay(result, err)
		}),
	}
	fileargs.WithTree(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&deletes, "delete", nil, "test what happens without this policy")
	flags.Var(cmdline.TimeFlag(out, &req.Since, ""), "since",
		"test flows seen since this `time`: "+cmdline.TimeHelp+" (default all recorded flows)")
	flags.Var(cmdline.UntilFlag(out, &req.Until), "until", "test flows seen until this `time`")
	flags.BoolVar(&req.ThisNode, "this-node", false, "test only the flows that this node has recorded")
	_ = cmd.RegisterFlagCompletionFunc("delete", complete.Each(conn, complete.Policies))
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("until", cobra.NoFileCompletions)
	return namespaced.WithFlag(conn, out, out.WithFlag(cmd), namespaced.Default)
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
	case len(r.Groups) == 0 && r.Coverage.GetIncomplete():
		fmt.Fprintln(out.Stdout,
			out.Colors.Bad.Sprint("The answer is incomplete.")+" The nodes that answered have found no difference; the others may have one.")
	case len(r.Groups) == 0 && r.Coverage.GetFlowsGone():
		fmt.Fprintln(out.Stdout, out.Colors.Bad.Sprint("The answer is incomplete.")+" Some flows of this period are gone, and they may change.")
	case len(r.Groups) == 0 && len(r.UndecidedGroups) > 0:
		fmt.Fprintln(out.Stdout, out.Colors.Bad.Sprint("The answer is undecided.")+" No flow is known to change, but some may.")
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
	fmt.Fprintf(out.Stdout, "\nTested: %s, seen %s\n", human.Plural(int(r.Flows), "distinct flow"), human.Times(r.Events))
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
	fmt.Fprintln(out.Stdout, strings.Join(render.CoverageLines(out, r.Coverage), "\n"))
}

// showUndecided lists the objects that a replay does not judge, and the flows for which the record lacks something.
func showUndecided(out *output.Printer, r *varvev1.AuditReplayResponse) {
	var groups []*varvev1.AuditReplayGroup
	var objects []string
	for _, x := range r.UndecidedGroups {
		if object, ok := strings.CutPrefix(strings.Join(x.Missing, ", "), "effect of "); ok {
			objects = append(objects, object)
		} else if !slices.Contains(x.Missing, "flows that are gone") { // the coverage has those
			groups = append(groups, x)
		}
	}
	if len(objects) > 0 {
		fmt.Fprintf(out.Stdout, "\n%s, because a replay judges only policies, and the file also changes:\n\n  %s\n\n",
			out.Colors.Bad.Sprint("Undecided"), strings.Join(objects, "\n  "))
		fmt.Fprintln(out.Stdout, "Apply these objects first, or take them out of the file.")
	}
	if len(groups) == 0 {
		return
	}
	fmt.Fprintf(out.Stdout, "\n%s, because the record lacks something that the policies would look at:\n\n",
		out.Colors.Bad.Sprint("Undecided"))
	g := output.NewGrid("FROM", "TO", "PORT", "WAS", "NOT RECORDED", "FLOWS", "SEEN", "RULES", "FOR EXAMPLE").
		Optional("FOR EXAMPLE", "SEEN", "FLOWS")
	for _, x := range groups {
		flows, events, was := human.Number(x.Flows), human.Number(x.Events), render.Outcome(out, x.Was)
		if x.Flows == 0 { // they are not in the record at all
			flows, was = "-", "-"
		}
		if x.Events == 0 {
			events = "-"
		}
		g.Add(x.From, x.To, x.Port, was, strings.Join(x.Missing, ", "), flows, events, human.OrDash(x.Because), x.Samples[0])
	}
	out.PrintGrid(g, "")
	fmt.Fprintln(out.Stdout, "\nTo record more, apply the new rules in audit mode for a while, and replay only that time.")
}
