package auditcmd

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	// waitPause is the time between two questions of --wait.
	waitPause = time.Second
	// listedOutages is how many outages the table has without -o wide.
	listedOutages = 10
)

func auditOutages(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListOutagesRequest
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "outages",
		Short: "List what worked before and fails now, and whose change it was",
		Long: `
List the connections that worked before and have failed in a period: who cannot reach what,
since when, and why. One cause is one entry. Those that last come first, the largest on top.
The exit code is 1 if there is one, and else 4 if flows are missing.

What a change has denied is listed at once. Other failures, such as those of a server or of
a Service whose pods are gone, count after ten seconds. So a rollout is no outage.
A failure of only some attempts is listed with its share. An outage lasts until a connection
works again or its cause is undone, also if its client has given up.
Connections that have never worked, such as those of a scanner, are only counted.

With --wait it is a gate for a pipeline. It watches for that long, and fails as soon as
something is broken. With --since too, what broke before that does not count.`,
		Example: `
  varve audit outages
  varve audit outages --since 03:00 --until 04:00 -n shop
  varve audit outages --since 4711 --wait 2m`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if wait > 0 && (req.Until != "" || conn.Archive != "") {
				return exit.Usagef("--wait: watches a running cluster; leave out --until and --log")
			}
			r, err := awaitOutage(cmd.Context(), c, &req, wait)
			if err != nil {
				return err
			}
			answer := finding.Report{Broken: len(r.Outages) > 0, Gaps: finding.DecodeGaps(r.Doubts...)}
			return report.Print(out, r, answer, func() { showOutages(out, r) })
		}),
	}
	flags := cmd.Flags()
	flags.Var(cmdline.FirstMomentFlag(out, &req.Since), "since",
		"from this revision or time on (default an hour ago, or now with --wait): "+cmdline.MomentHelp)
	flags.Var(cmdline.MomentFlag(out, &req.Until), "until", "up to this revision or time (default now)")
	flags.StringVarP(&req.Namespace, "namespace", "n", "", "only connections with an end in this namespace")
	flags.Var(cmdline.Duration(&wait, 0), "wait", "watch for this long, and end at the first outage")
	cmdline.HideZeroDuration(flags.Lookup("wait"))
	for _, name := range []string{"since", "until", "namespace", "wait"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions) // the flag exists
	}
	return out.WithFlag(cmd)
}

// awaitOutage asks until there is an outage, or some time has passed.
func awaitOutage(
	ctx context.Context, c *api.Client, req *varvev1.ListOutagesRequest, wait time.Duration,
) (*varvev1.ListOutagesResponse, error) {
	end := time.Now().Add(wait)
	req.OnlyNew = wait > 0 && req.Since != ""
	if wait > 0 && req.Since == "" {
		req.Since = "-1ms"
	}
	for {
		isLast := !time.Now().Before(end)
		resp, err := c.Outages.List(ctx, connect.NewRequest(req))
		if err != nil {
			return nil, err
		}
		if isLast || len(resp.Msg.Outages) > 0 {
			return resp.Msg, nil
		}
		req.Since = time.Unix(0, resp.Msg.Coverage.GetFromUnixNs()).UTC().Format(time.RFC3339Nano)
		timing.Sleep(ctx, min(waitPause, time.Until(end)))
	}
}

func showOutages(out *output.Printer, r *varvev1.ListOutagesResponse) {
	clock := report.Clock(out)
	for i, o := range r.Outages {
		if i == listedOutages && !out.Wide {
			fmt.Fprintf(out.Stdout, "And %d more; see -o wide.\n", len(r.Outages)-i)
			break
		}
		showOutage(out, o)
	}
	summary := "No outage"
	if len(r.Outages) > 0 {
		summary = human.Plural(len(r.Outages), "outage")
	} else if len(r.Doubts) > 0 {
		summary = "No outage is known"
	}
	summary += fmt.Sprintf(" from %s to %s.", clock(r.Coverage.GetFromUnixNs()), clock(r.Coverage.GetToUnixNs()))
	if r.NeverWorked > 0 {
		summary += fmt.Sprintf(" Not listed: %s not known to have worked before.", human.Plural(int(r.NeverWorked), "failed connection"))
	}
	fmt.Fprintln(out.Stdout, summary)
	report.Write(out, out.Stdout, finding.NewReport(finding.Decode(r.Findings...)...))
}

func showOutage(out *output.Printer, o *varvev1.Outage) {
	report.Write(out, out.Stdout, finding.NewReport(finding.Decode(o.Findings...)...))
	fmt.Fprintf(out.Stdout, "  More:  %s\n", o.Command)
	if out.Wide {
		g := output.NewGrid("FROM", "TO", "PORT", "REQUEST", "SINCE", "LAST", "ATTEMPTS").Optional("REQUEST")
		for _, l := range o.Links {
			request := human.OrDash(human.Printable(l.Refusal.GetText()))
			g.Add(l.From, l.To, l.Port, request, out.Time(l.SinceUnixNs), out.Time(l.LastUnixNs), human.Number(l.Attempts))
		}
		out.PrintGrid(g, "")
	}
	fmt.Fprintln(out.Stdout)
}
