package reach

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

func assertionCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("assertion", "Check who may, must not and must reach a workload", `
An assertion says that only some clients may reach a server, that they never do, or that they
always do. Each change is checked against the assertions. They change no verdict.
'varve apply' stores their manifests, and 'varve get assertion' lists them.`, `
  varve assertion check
  varve assertion check --since 90d`)
	cmd.AddCommand(checkCommand(conn, out), deleteCommand(conn, out))
	return cmd
}

func checkCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.CheckAssertionsRequest
	cmd := &cobra.Command{
		Use:   "check [[NAMESPACE/]NAME...]",
		Short: "Show which assertions are violated, and by which change",
		Long: `
Check the assertions now, or with --since at each change of a period. A violation names the
change that began it, its author, and the command that ends it.

The exit code is 0 if all are kept, and 1 if one is or was violated. It is 4 if there is no
assertion, if an end of one matches nothing, or if varve could not see everything.`,
		Example: `
  varve assertion check
  varve assertion check --since 90d`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req.Names = args
			resp, err := c.Reach.CheckAssertions(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			r := resp.Msg
			answer := finding.DecodeReport(r.Findings, r.Doubts)
			answer.Broken = slices.ContainsFunc(r.Assertions, func(a *varvev1.AssertionResult) bool { return len(a.Violations) > 0 })
			return report.Print(out, r, answer, func() { showAssertions(out, r) })
		}),
	}
	cmd.Flags().Var(cmdline.FirstMomentFlag(out, &req.Since), "since", "check each change from this revision or time on: "+cmdline.MomentHelp)
	cmd.Flags().Var(cmdline.MomentFlag(out, &req.Until), "until", "check each change up to this revision or time (default now)")
	for _, name := range []string{"since", "until"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions) // the flag exists
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func deleteCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "delete [NAMESPACE/]NAME",
		Short: "Delete an assertion",
		Long: `
Delete an assertion. The log keeps what it said, and when it was violated.`,
		Example: `
  varve assertion delete shop/db-clients`,
		Args:              cmdline.OneArg("an assertion"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			ref, _ := workload.Parse(args[0])
			deleted := &eventpb.AssertionDeleted{Ref: &eventpb.AssertionRef{Namespace: ref.Namespace, Name: ref.Name}}
			e := &eventpb.Event{Payload: &eventpb.Event_AssertionDeleted{AssertionDeleted: deleted}}
			return report.Append(conn, out, cmd, &varvev1.AppendRequest{Events: []*eventpb.Event{e}})
		},
	})
}

func showAssertions(out *output.Printer, r *varvev1.CheckAssertionsResponse) {
	if len(r.Assertions) == 0 {
		return // a gap says so
	}
	g := output.NewGrid("ASSERTION", "STATE", "STATEMENT", "SET")
	p := printer{out: out}
	for _, a := range r.Assertions {
		state := out.Colors.Warn.Sprint(a.State)
		switch assertion.State(a.State) {
		case assertion.Kept:
			state = out.Colors.Good.Sprint(a.State)
		case assertion.Violated:
			state = out.Colors.Bad.Sprint(a.State)
		default:
		}
		set := "before"
		if a.SetBy.GetKept() {
			set = p.change(a.SetBy)
		}
		if a.EndedBy != nil {
			set = lines(set, "until "+out.Time(a.EndedBy.TimeUnixNs))
		}
		g.Add(a.Name, state, human.Printable(a.Statement), set)
	}
	out.PrintGrid(g, "")
	fmt.Fprintln(out.Stdout)
	p.showViolations(r.Assertions)
	when := fmt.Sprintf("from %s to %s", p.time(r.Since), p.time(r.Until))
	if r.Since.TimeUnixNs == r.Until.TimeUnixNs {
		when = "at " + p.time(r.Until)
	}
	fmt.Fprintf(out.Stdout, "%s %s.\n", assertionCounts(r.Assertions), when)
}

// shownViolations is how many violations of one assertion the table has without -o wide.
const shownViolations = 20

func (p printer) showViolations(all []*varvev1.AssertionResult) {
	g := output.NewGrid("VIOLATED", "FROM", "TO", "PORTS", "BEGAN", "ENDED")
	var rows []*varvev1.ReachRow
	var footer []string
	for _, a := range all {
		for i, v := range a.Violations {
			if undo := "To end a violation of " + a.Name + ": " + v.Undo; v.Undo != "" && !slices.Contains(footer, undo) {
				footer = append(footer, undo)
			}
			if i >= shownViolations && !p.out.Wide {
				continue
			}
			r, state := v.Row, ""
			if v.Closed {
				state = "(closed)"
			}
			g.Add(a.Name, lines(p.peer(r.From), via(r.Via)), p.peer(r.To), lines(ports(r), state), p.opened(r), p.closed(r))
			rows = append(rows, r)
		}
		if more := len(a.Violations) - shownViolations; more > 0 && !p.out.Wide {
			footer = append(footer, fmt.Sprintf("%s has %s; -o wide lists all.", a.Name, human.Plural(more, "more violation")))
		}
	}
	if rows == nil {
		return
	}
	p.out.PrintGrid(g, "")
	fmt.Fprintln(p.out.Stdout)
	p.showChanges(rows)
	for _, line := range footer {
		fmt.Fprintln(p.out.Stdout, line)
	}
}

// assertionCounts returns such words as "2 assertions kept, 1 violated".
func assertionCounts(all []*varvev1.AssertionResult) string {
	worst := map[string]int{} // of all versions of each assertion, as an index of assertion.States
	for _, a := range all {
		worst[a.Name] = max(worst[a.Name], slices.Index(assertion.States, assertion.State(a.State)))
	}
	counts := map[assertion.State]int{}
	for _, state := range worst {
		counts[assertion.States[state]]++
	}
	var parts []string
	for _, state := range assertion.States {
		switch {
		case counts[state] == 0:
		case parts == nil:
			parts = append(parts, fmt.Sprint(human.Plural(counts[state], "assertion"), " ", state))
		default:
			parts = append(parts, fmt.Sprint(counts[state], " ", state))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "no assertion")
}

func uncheckedText(u *varvev1.UncheckedPeriod, clock func(int64) string) string {
	if u.Until == nil {
		return fmt.Sprintf("since %s: %s", clock(u.Since.GetTimeUnixNs()), u.Reason)
	}
	return fmt.Sprintf("from %s to %s: %s", clock(u.Since.GetTimeUnixNs()), clock(u.Until.TimeUnixNs), u.Reason)
}
