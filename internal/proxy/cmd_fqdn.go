package proxy

import (
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// The code in cmd*.go has the commands that show what the proxies have seen: fqdn and http.

// FQDNCommand returns `varve fqdn`.
func FQDNCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("fqdn", "Show the DNS names that endpoints look up, and their addresses",
		"", "  varve fqdn cache list\n  varve fqdn log --follow")
	cache := cmdline.Group("cache", "Show the DNS names and addresses that endpoints know", "", "  varve fqdn cache list web")
	cache.AddCommand(fqdnCacheList(conn, out))
	cmd.AddCommand(cache, fqdnLog(conn, out))
	return cmd
}

func fqdnCacheList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListNamesRequest
	cmd := &cobra.Command{
		Use:   "list [[NAMESPACE/]ENDPOINT]",
		Short: "List the DNS names that endpoints looked up, with their addresses",
		Long: `
List the DNS names that endpoints of this node have asked for, with the addresses in the
responses. OPEN says whether a rule allows the endpoint to connect to them. That holds for
this endpoint only, until the response expires; existing connections continue. The list comes
from the node's DNS proxy, with --at or --log from the log.`,
		Example: `
  varve fqdn cache list
  varve fqdn cache list web --at -2h
  varve fqdn cache list default/web --match-pattern '*.example.com'`,
		Args: cobra.MaximumNArgs(1),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				req.Endpoint = namespaced.Qualify(args[0])
			}
			return calls.AndPrint(out, cmd, c.FQDN.ListNames, &req, func(r *varvev1.ListNamesResponse) {
				out.PrintMoment(r.At)
				showNames(out, r)
			})
		}),
	}
	cmd.Flags().StringVar(&req.Pattern, "match-pattern", "", "only names that match, such as '*.example.com'")
	_ = cmd.RegisterFlagCompletionFunc("match-pattern", cobra.NoFileCompletions)
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

// showNames prints names and addresses, of now or of a past moment.
func showNames(out *output.Printer, r *varvev1.ListNamesResponse) {
	g := output.NewGrid("ENDPOINT", "NAME", "ADDRESS", "EXPIRES", "OPEN", "VIA").Optional("VIA", "EXPIRES")
	now := out.Now()
	if r.At != nil {
		now = time.Unix(0, r.AskedUnixNs)
	}
	for _, n := range r.Names {
		for _, addr := range n.Addresses {
			left := time.Unix(0, addr.ExpiresUnixNs).Sub(now)
			expires, open := "in "+human.Duration(left), out.Colors.Dim.Sprint("no rule")
			switch {
			case addr.ExpiresUnixNs == 0:
				expires, left = render.StillOpen, 1
			case r.At != nil:
				expires = human.UTC(addr.ExpiresUnixNs)
			case left <= 0:
				expires = out.Colors.Dim.Sprint("expired")
			}
			if n.Selected && left > 0 {
				open = out.Colors.Good.Sprint("yes")
			} else if n.Selected {
				open = out.Colors.Dim.Sprint("to live connections")
			}
			g.Add(n.Endpoint, n.Name, addr.Address, expires, open, human.OrDash(strings.Join(n.Chain, " ")))
		}
	}
	out.PrintGrid(g, "no names")
}

func fqdnLog(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ReadQuestionsRequest
	var l proxyLog
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show the DNS queries of endpoints, and the responses",
		Long: `
Show the DNS queries of this node's endpoints, one line each: time, verdict, endpoint,
server, name, response, latency, and the rule that allowed it. The node keeps the newest
queries, up to a limit (--dns-log-max-bytes).`,
		Example: `
  varve fqdn log --follow
  varve fqdn log --endpoint web --verdict denied --since 10m
  varve fqdn log -o json | jq .name`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Follow, req.Verdict, req.Last = l.follow, l.verdict, l.last
			req.Endpoint, req.SinceUnixNs = l.filter(out.Now())
			if l.allNodes {
				return printProxyLogs(cmd.Context(), out, c.Flows.ReadAllQuestions, &req,
					l.follow, (*varvev1.ReadAllQuestionsResponse).GetQuestion, commandQuestionLine)
			}
			return printProxyLog(cmd.Context(), out, c.FQDN.ReadQuestions, &req, l.follow, commandQuestionLine)
		}),
	}
	l.addFlags(conn, out, cmd, "queries", "of", "allowed", "denied", "malformed")
	flags := cmd.Flags()
	flags.StringVar(&req.Pattern, "match-pattern", "", "only queries for matching names, such as '*.example.com'")
	return out.WithFlag(cmd)
}

// commandQuestionLine formats one question for people, without its time and verdict.
func commandQuestionLine(out *output.Printer, q *varvev1.Question) string {
	kind, ok := dns.TypeToString[uint16(q.Type)]
	if !ok {
		kind = fmt.Sprintf("TYPE%d", q.Type)
	}
	answer, ok := dns.RcodeToString[int(q.Rcode)]
	if !ok {
		answer = fmt.Sprintf("RCODE%d", q.Rcode)
	}
	if len(q.Addresses) > 0 {
		answer = strings.Join(q.Addresses, " ")
	}
	if q.Problem != "" {
		answer += ": " + q.Problem
	}
	line := fmt.Sprintf("%s -> %s/%s %s %s: %s %s", out.Colors.Strong.Sprint(q.Endpoint), q.Server, q.Protocol,
		human.OrDash(q.Name), kind, answer, out.Colors.Dim.Sprintf("in %s", human.Duration(time.Duration(q.TotalNs))))
	if len(q.Chain) > 0 {
		line += out.Colors.Dim.Sprint(" via ") + strings.Join(q.Chain, " ")
	}
	if q.Rule != "" {
		line += out.Colors.Dim.Sprint(" by ") + q.Rule
	}
	return line
}
