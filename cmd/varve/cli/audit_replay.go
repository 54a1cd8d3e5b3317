package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/past"
)

func (a *app) auditReplay() *cobra.Command {
	var req varvev1.AuditReplayRequest
	var deletes []string
	cmd := &cobra.Command{
		Use:   "replay [FILE] [--delete POLICY]",
		Short: "Find recorded flows that other policies would handle differently",
		Long: strings.TrimSpace(`
Find recorded flows of all nodes that other policies would have judged otherwise: with
the policies of a manifest, or without those of --delete. Each flow is judged at the
revision at which it was seen. Flows and health checks that the change would cut if it
were applied now are reported too. The answer says which nodes and period it covers, and
shows gaps in the records. Nothing is changed.

A flow is undecided if the record lacks something that the policies would look at, such
as the requests on a port that had no HTTP rule. The effect of a changed Service or
Namespace in the manifest is undecided too. The exit code is 1 if any verdict differs,
4 if none does but something is undecided, and 4 if a node does not answer.

With --log no agent is needed. Give a state directory; or an exported log, and with
--log-flows a copy of a state directory's folder "flows".
` + policyRefHelp),
		Example: `
  varve audit replay lockdown.yaml --since 24h
  varve audit replay --delete cnp/shop/guard --since 2026-03-01
  sed s/5432/5433/ db.yaml | varve audit replay - --since 1h -o json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usagef("give one manifest, not %d; it may hold several policies", len(args))
			}
			if len(args) == 0 && len(deletes) == 0 {
				return usagef("no policies to test; give a manifest, or --delete POLICY")
			}
			return nil
		},
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				manifests, err := a.readManifests(args, input.Policy, exitNo)
				if err != nil {
					return err
				}
				if len(manifests) != 1 {
					return usagef("%s: give one file, not a directory of %d", args[0], len(manifests))
				}
				req.Manifest, req.Source = string(manifests[0].Text), manifests[0].Name
				var passed input.PassedOver // the answer has no warnings
				for o, err := range manifests[0].Objects() {
					if err == nil { // else the agent reports it
						passed.Add(o, input.Policy)
					}
				}
				a.warnPassedOver(&passed)
			}
			req.Since, req.Until = past.WithZone(req.Since, a.zone), past.WithZone(req.Until, a.zone)
			refs, err := a.findPolicies(cmd.Context(), cmd, deletes, "", false)
			if err != nil {
				return err
			}
			for _, ref := range refs {
				req.Delete = append(req.Delete, ref.PB())
			}
			result, err := a.replayWithProgress(cmd.Context(), c, &req)
			if err != nil {
				return err
			}
			if err := a.print(result, func() { a.showReplay(result) }); err != nil {
				return err
			}
			if result.DifferingFlows > 0 {
				err = errNo
			} else if len(result.UndecidedGroups) > 0 {
				err = &exitError{code: exitIncomplete}
			}
			return errIfIncomplete(result.Coverage, err)
		}),
	}
	a.withRecursive(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&deletes, "delete", nil, "test what happens without this policy")
	flags.StringVar(&req.Since, "since", "", "test flows seen since this time, or for how long, such as 24h (default all recorded flows)")
	flags.StringVar(&req.Until, "until", "", "test flows seen until this time")
	flags.BoolVar(&req.ThisNode, "this-node", false, "test only the flows that this node has recorded")
	_ = cmd.RegisterFlagCompletionFunc("delete", a.completeEach(policyNames))
	_ = cmd.RegisterFlagCompletionFunc("since", cobra.NoFileCompletions)
	_ = cmd.RegisterFlagCompletionFunc("until", cobra.NoFileCompletions)
	return a.withNamespace(a.withOutput(cmd), defaultNamespace)
}

// replayWithProgress runs a replay, and draws a progress bar meanwhile.
func (a *app) replayWithProgress(ctx context.Context, c *api.Client, req *varvev1.AuditReplayRequest) (*varvev1.AuditReplayResponse, error) {
	stream, err := c.WhatIf.Replay(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	bar := a.newBar("")
	defer bar.clear()
	for stream.Receive() {
		u := stream.Msg()
		if u.Result != nil {
			return u.Result, nil
		}
		bar.what = fmt.Sprintf("flows, %s done", plural(int(u.NodesDone), "node"))
		bar.set(int(min(u.Judged, u.Found)), int(u.Found))
	}
	return nil, cmp.Or(stream.Err(), errors.New("the agent's answer has ended without a result"))
}

func (a *app) showReplay(r *varvev1.AuditReplayResponse) {
	switch {
	case len(r.Groups) == 0 && r.Coverage.GetIncomplete():
		fmt.Fprintln(a.stdout, a.colors.bad.Sprint("The answer is incomplete.")+" The nodes that answered have found no difference; the others may have one.")
	case len(r.Groups) == 0 && len(r.UndecidedGroups) > 0:
		fmt.Fprintln(a.stdout, a.colors.bad.Sprint("The answer is undecided.")+" No flow is known to change, but some may.")
	case len(r.Groups) == 0:
		fmt.Fprintln(a.stdout, a.colors.good.Sprint("No recorded flow would have been allowed or denied differently."))
	default:
		fmt.Fprintf(a.stdout, "%s, seen %s, would have been allowed or denied differently:\n\n", a.colors.bad.Sprint(plural(int(r.DifferingFlows), "flow")), timesText(r.DifferingEvents))
		g := newGrid("FROM", "TO", "PORT", "WAS", "WOULD BE", "FLOWS", "SEEN", "LAST", "BECAUSE", "FOR EXAMPLE").optional("FOR EXAMPLE", "LAST", "SEEN", "FLOWS")
		for _, x := range r.Groups {
			g.add(x.From, x.To, x.Port, a.outcome(x.Was), a.outcome(x.Is), number(x.Flows), number(x.Events), a.formatTime(x.LastUnixNs), orDash(x.Because), x.Samples[0])
		}
		a.printGrid(g, "")
	}
	a.showUndecided(r)
	fmt.Fprintf(a.stdout, "\nTested: %s, seen %s\n", plural(int(r.Flows), "distinct flow"), timesText(r.Events))
	for _, note := range []struct {
		n    uint64
		text string
	}{
		{r.Skipped, "dropped for reasons that policies do not affect"},
		{r.Unexplained, "not explained by the policies of that time, for example because these were just changing: not compared"},
		{r.TooOld, "so old that the log has no state for them: not compared"},
	} {
		if note.n > 0 {
			fmt.Fprintf(a.stdout, "  %s %s\n", plural(int(note.n), "event"), note.text)
		}
	}
	fmt.Fprintln(a.stdout, strings.Join(a.coverageLines(r.Coverage), "\n"))
}

// showUndecided lists the objects that a replay does not judge, and the flows for which the record lacks something.
func (a *app) showUndecided(r *varvev1.AuditReplayResponse) {
	var groups []*varvev1.AuditReplayGroup
	var objects []string
	for _, x := range r.UndecidedGroups {
		if object, ok := strings.CutPrefix(strings.Join(x.Missing, ", "), "effect of "); ok {
			objects = append(objects, object)
		} else {
			groups = append(groups, x)
		}
	}
	if len(objects) > 0 {
		fmt.Fprintf(a.stdout, "\n%s, because a replay judges only policies, and the file also changes:\n\n  %s\n\n", a.colors.bad.Sprint("Undecided"), strings.Join(objects, "\n  "))
		fmt.Fprintln(a.stdout, "Apply these objects first, or take them out of the file.")
	}
	if len(groups) == 0 {
		return
	}
	fmt.Fprintf(a.stdout, "\n%s, because the record lacks something that the policies would look at:\n\n", a.colors.bad.Sprint("Undecided"))
	g := newGrid("FROM", "TO", "PORT", "WAS", "NOT RECORDED", "FLOWS", "SEEN", "RULES", "FOR EXAMPLE").optional("FOR EXAMPLE", "SEEN", "FLOWS")
	for _, x := range groups {
		flows, events, was := number(x.Flows), number(x.Events), a.outcome(x.Was)
		if x.Flows == 0 { // they are not in the record at all
			flows, was = "-", "-"
		}
		if x.Events == 0 {
			events = "-"
		}
		g.add(x.From, x.To, x.Port, was, strings.Join(x.Missing, ", "), flows, events, orDash(x.Because), x.Samples[0])
	}
	a.printGrid(g, "")
	fmt.Fprintln(a.stdout, "\nTo record more, apply the new rules in audit mode for a while, and replay only that time.")
}

// timesText returns a text for how often something was seen.
func timesText(n uint64) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}
