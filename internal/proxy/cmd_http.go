package proxy

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// HTTPCommand returns `varve http`.
func HTTPCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("http", "Show the HTTP requests that policy has checked", "", "  varve http log --follow")
	cmd.AddCommand(httpLog(conn, out))
	return cmd
}

func httpLog(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ReadRequestsRequest
	var l proxyLog
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show the HTTP requests and TLS connections that policy has checked",
		Long: `
Show HTTP requests and TLS connections of this node's endpoints, where a policy has
rules.http or serverNames. A line has time, verdict, client, server, method and path,
status of the response, latency, and the rule that allowed it. Query strings are left out,
because they may hold secrets. The node keeps the newest requests, up to a limit
(--dns-log-max-bytes).`,
		Example: `
  varve http log --follow
  varve http log --endpoint web --verdict denied --since 10m
  varve http log --method POST --path '/orders/.*' -o json | jq .status`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Follow, req.Verdict, req.Last = l.follow, l.verdict, l.last
			req.Endpoint, req.SinceUnixNs = l.filter(out.Now())
			if l.allNodes {
				return printProxyLogs(cmd.Context(), out, c.Flows.ReadAllRequests, &req,
					l.follow, (*varvev1.ReadAllRequestsResponse).GetRequest, requestLine)
			}
			return printProxyLog(cmd.Context(), out, c.HTTP.ReadRequests, &req, l.follow, requestLine)
		}),
	}
	l.addFlags(conn, out, cmd, "requests", "from or to", "allowed", "denied", "audited", "malformed")
	flags := cmd.Flags()
	flags.StringVar(&req.Method, "method", "", "only requests with this method, such as POST")
	flags.StringVar(&req.Path, "path", "", "only requests whose whole path matches this regular expression")
	_ = cmd.RegisterFlagCompletionFunc("method", cobra.FixedCompletions(cmdline.HTTPMethods, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("path", cobra.NoFileCompletions)
	return out.WithFlag(cmd)
}

// requestLine formats one request for people, without its time and verdict.
func requestLine(out *output.Printer, r *varvev1.HTTPRequest) string {
	party := func(name, address string) string {
		if name == "" {
			return address
		}
		return out.Colors.Strong.Sprint(name)
	}
	line := fmt.Sprintf("%s -> %s %s", party(r.From, r.Client), party(r.To, r.Server), render.RequestText(out, r))
	if r.Rule != "" {
		line += out.Colors.Dim.Sprint(" by ") + r.Rule
	}
	if r.Problem != "" {
		line += ": " + r.Problem
	}
	return line
}
