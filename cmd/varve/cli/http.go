package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func (a *app) httpCommand() *cobra.Command {
	cmd := group("http", "Show the HTTP requests that policy has checked", "", "  varve http log --follow")
	cmd.AddCommand(a.httpLog())
	return cmd
}

func (a *app) httpLog() *cobra.Command {
	var req varvev1.ReadRequestsRequest
	var since time.Duration
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show the HTTP requests and TLS connections that policy has checked",
		Long: `
Show HTTP requests and TLS connections of this node's endpoints, where a policy has
rules.http or serverNames. A line has time, verdict, client, server, method and path,
status of the response, latency, and the rule that allowed it. Queries are left out,
because they may hold secrets. The node keeps the newest requests, up to a limit
(--dns-log-max-bytes).`,
		Example: `
  varve http log --follow
  varve http log --endpoint web --verdict denied --since 10m
  varve http log --method POST --path '/orders/.*' -o json | jq .status`,
		Args: noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if req.Endpoint != "" {
				req.Endpoint = qualified(req.Endpoint)
			}
			if since > 0 {
				req.SinceUnixNs = a.now().Add(-since).UnixNano()
			}
			stream, err := c.HTTP.ReadRequests(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			return receive(cmd.Context(), stream, req.Follow, func(r *varvev1.HTTPRequest) error { return a.printLine(r, a.requestLine(r)) })
		}),
	}
	flags := cmd.Flags()
	flags.BoolVarP(&req.Follow, "follow", "f", false, "then show new requests, until interrupted")
	flags.StringVar(&req.Endpoint, "endpoint", "", "only requests from or to this endpoint, [NAMESPACE/]NAME")
	flags.StringVar(&req.Verdict, "verdict", "", "only requests with this verdict: allowed, denied, audited, malformed")
	flags.StringVar(&req.Method, "method", "", "only requests with this method, such as POST")
	flags.StringVar(&req.Path, "path", "", "only requests whose whole path matches this regular expression")
	flags.DurationVar(&since, "since", 0, "only requests of this last time, such as 10m")
	flags.Uint32Var(&req.Last, "last", 0, "only this many of the newest (0: all)")
	_ = cmd.RegisterFlagCompletionFunc("endpoint", a.completeEndpointFlag)
	_ = cmd.RegisterFlagCompletionFunc("verdict", cobra.FixedCompletions([]string{"allowed", "denied", "audited", "malformed"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("method", cobra.FixedCompletions(httpMethods, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("path", cobra.NoFileCompletions)
	return a.withOutput(cmd)
}

// requestLine formats one request for people.
func (a *app) requestLine(r *varvev1.HTTPRequest) string {
	at := a.colors.dim.Sprint(time.Unix(0, r.TimeUnixNs).In(a.zone).Format("15:04:05.000000"))
	verdict := a.colors.good.Sprintf("%-9s", r.Verdict)
	if r.Verdict != "allowed" {
		verdict = a.colors.bad.Sprintf("%-9s", r.Verdict)
	}
	party := func(name, address string) string {
		if name == "" {
			return address
		}
		return a.colors.strong.Sprint(name)
	}
	line := fmt.Sprintf("%s %s %s -> %s %s", at, verdict, party(r.From, r.Client), party(r.To, r.Server), a.requestText(r))
	if r.Rule != "" {
		line += a.colors.dim.Sprint(" by ") + r.Rule
	}
	if r.Problem != "" {
		line += ": " + r.Problem
	}
	return line
}

// requestText describes a request and its answer: "http/1.1 GET api/orders: 200 in 3ms".
func (a *app) requestText(r *varvev1.HTTPRequest) string {
	var what []string
	// The client chose the host and the path. Quote them, so that they cannot contain control codes for the
	// terminal.
	asked := strconv.Quote(r.Host + r.Path)
	for _, s := range []string{r.Protocol, r.Method, asked[1 : len(asked)-1]} {
		if s != "" {
			what = append(what, s)
		}
	}
	line := strings.Join(what, " ") + ":"
	if r.Status != 0 {
		line += fmt.Sprintf(" %d", r.Status)
	}
	return line + a.colors.dim.Sprintf(" in %s", duration(time.Duration(r.LatencyNs)))
}

var httpMethods = []string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS"}
