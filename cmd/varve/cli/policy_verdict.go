package cli

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict"
)

func (a *app) policyVerdict() *cobra.Command {
	var req varvev1.VerdictRequest
	var about varvev1.RequestQuestion
	cmd := &cobra.Command{
		Use:   "verdict --from PARTY --to PARTY --port PORT",
		Short: "Show whether policy allows a connection, and which rule decides",
		Long: `
Tell whether one party may open a connection to another, by the policies of now or of
--at. The answer has both directions, egress of --from and ingress of --to, each with
the rules that decide, or the default. The exit code is 1 if the connection is denied.
"audited" means that policy would deny it, but audit mode lets it pass.

Addresses that --from learned from DNS count until they expire. If --to is a DNS name,
the answer is about the addresses that --from knows for it, and shows the rules that
select the name.

With --method, --path, --host or --header, the question is about an HTTP request, with
--server-name about a TLS connection. Use them where a policy has rules.http or
serverNames.

--to is whatever the client dials: also node:NAME, or a service as service:[NAMESPACE/]NAME,
by its DNS name, by one of its addresses or at a node port. Policy judges the backend that
a connection reaches, so the answer has a verdict for each backend. The connection is also
denied if it reaches no backend, or if the DNS query for a name is refused.`,
		Example: `
  varve policy verdict --from shop/web --to shop/db --port 5432/tcp
  varve policy verdict --from web --to 203.0.113.7 --port 443/tcp -o json
  varve policy verdict --from web --to api --port 80 --method GET --path /public/index.html
  varve policy verdict --from 203.0.113.7 --to web --port 8/icmp
  varve policy verdict --from shop/web --to service:shop/db --port 5432
  varve policy verdict --from shop/web --to shop/db --port 5432 --at -2h
  varve policy verdict --log incident.varve --from shop/web --to shop/db --port 5432 --at 4711`,
		Args: noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if !strings.Contains(req.Port, "/") {
				req.Port += "/tcp"
			}
			req.Request = requestFromFlags(&about)
			resp, err := c.Policies.Verdict(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			if err := a.print(resp.Msg, func() { a.showVerdict(resp.Msg) }); err != nil {
				return err
			}
			if !resp.Msg.Allowed {
				return errNo
			}
			return nil
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&req.From, "from", "", "client: [NAMESPACE/]NAME, node:NAME, an address or reserved:IDENTITY")
	flags.StringVar(&req.To, "to", "", "server: the same, a DNS name, or service:[NAMESPACE/]NAME")
	flags.StringVar(&req.Port, "port", "", "server's port: 80/tcp, 53/udp, 3868/sctp, or a type: 8/icmp, 128/icmpv6")
	addRequestFlags(cmd, &about)
	for _, name := range []string{"from", "to", "port"} {
		_ = cmd.MarkFlagRequired(name)
	}
	_ = cmd.RegisterFlagCompletionFunc("from", a.completeEndpointFlag)
	_ = cmd.RegisterFlagCompletionFunc("to", a.completeEndpointFlag)
	_ = cmd.RegisterFlagCompletionFunc("port", cobra.NoFileCompletions)
	return a.withAt(a.withOutput(cmd), &req.At)
}

// addRequestFlags adds the flags for a question about an HTTP request or a TLS connection.
func addRequestFlags(cmd *cobra.Command, about *varvev1.RequestQuestion) {
	flags := cmd.Flags()
	flags.StringVar(&about.Method, "method", "", "method of an HTTP request (default GET)")
	flags.StringVar(&about.Path, "path", "", "path of an HTTP request, with its query (default /)")
	flags.StringVar(&about.Host, "host", "", "Host header of an HTTP request")
	flags.StringArrayVar(&about.Headers, "header", nil, `header of an HTTP request, such as "X-Team: blue"; repeatable`)
	flags.StringVar(&about.ServerName, "server-name", "", "ask about a TLS connection to this server name instead")
	flags.StringVar(&about.DnsName, "dns-name", "", "ask about a DNS question for this name instead; --to is the DNS server")
	for _, name := range []string{"method", "path", "host", "header", "server-name", "dns-name"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
	}
}

// requestFromFlags returns the request that the flags describe; nil if the question is only about a connection.
func requestFromFlags(about *varvev1.RequestQuestion) *varvev1.RequestQuestion {
	if about.Method+about.Path+about.Host+about.ServerName+about.DnsName == "" && len(about.Headers) == 0 {
		return nil
	}
	return about
}

func (a *app) showVerdict(v *varvev1.VerdictResponse) {
	outcome := "denied"
	switch {
	case v.Audited:
		outcome = "audited"
	case v.Allowed:
		outcome = "allowed"
	}
	fmt.Fprintf(a.stdout, "%s  %s -> %s, port %s, at %s\n\n", a.outcome(outcome), a.verdictParty(v.From), a.verdictParty(v.To), v.Port,
		a.revisionAt(v.Revision, v.At.GetTimeUnixNs()))
	a.showExplanation(v.Reason, v.Explanation, v.Caveat)
	if v.Egress.Reason == string(verdict.NotEvaluated) {
		return
	}
	g := newGrid("DIRECTION", "OF", "VERDICT", "BECAUSE", "REVISION").optional("REVISION")
	for _, d := range []struct {
		name    string
		subject *varvev1.VerdictParty
		verdict *varvev1.DirectionVerdict
	}{{"egress", v.From, v.Egress}, {"ingress", v.To, v.Ingress}} {
		verdict := a.verdict("deny")
		switch {
		case d.verdict.Audited:
			verdict = a.outcome("audit")
		case d.verdict.Allowed:
			verdict = a.verdict("allow")
		}
		because, revisions := reasons(d.verdict)
		g.add(d.name, d.subject.Name, verdict, strings.Join(because, "\n"), strings.Join(revisions, "\n"))
	}
	a.printGrid(g, "")
	a.showVerdictService(v.Service)
	if v.Audited {
		fmt.Fprintf(a.stdout, "\nAudit mode lets it pass and reports it. Without audit mode it would be denied, as above.\n")
	}
	if v.Name == nil || v.Service != nil {
		a.showLearned(v.From.Name, v.Egress.ByName, v.Egress.Facts)
		return
	}
	if v.Name.Judged == "" {
		fmt.Fprintf(a.stdout, "\nThis is the answer for any outside address that no rule names: %s knows no valid address of %s.\n", v.From.Name, v.Name.Name)
	} else {
		fmt.Fprintf(a.stdout, "\nThis is the answer for %s.\n", v.Name.Judged)
	}
	for _, f := range v.Name.Addresses {
		fmt.Fprintf(a.stdout, "  %s\n", a.learnedText(f))
	}
	if len(v.Name.Rules) == 0 {
		fmt.Fprintf(a.stdout, "No toFQDNs rule selects %s on this port.\n", v.Name.Name)
		return
	}
	fmt.Fprintf(a.stdout, "These rules select %s; unless a deny comes first, they allow the addresses that %s gets when it looks up the name:\n", v.Name.Name, v.From.Name)
	for _, r := range v.Name.Rules {
		fmt.Fprintf(a.stdout, "  %s (revision %d)\n", r.Text, r.Revision)
	}
}

// showExplanation prints the reason for a result, unless the table of directions says it all.
func (a *app) showExplanation(reason, explanation, caveat string) {
	var lines []string
	if !slices.Contains([]verdict.Result{"", verdict.ResultAllowed, verdict.ResultAudited, verdict.ResultPolicy, verdict.ResultRequestRefused}, verdict.Result(reason)) {
		lines = append(lines, explanation)
	}
	if caveat != "" {
		lines = append(lines, caveat)
	}
	if len(lines) > 0 {
		fmt.Fprintf(a.stdout, "%s\n\n", strings.Join(lines, "\n"))
	}
}

func (a *app) showVerdictService(s *varvev1.VerdictService) {
	if len(s.GetBackends()) == 0 {
		return
	}
	fmt.Fprintf(a.stdout, "\nThis is the answer for one backend of service %s, port %s. All backends that get new connections:\n", s.Name, s.Port)
	g := newGrid("BACKEND", "NAME", "VERDICT")
	for _, b := range s.Backends {
		verdict := a.verdict("deny")
		if b.Allowed {
			verdict = a.verdict("allow")
		}
		g.add(b.Address, orDash(b.Name), verdict)
	}
	a.printGrid(g, "")
}

// reasons returns what decided, each reason with its revision.
func reasons(d *varvev1.DirectionVerdict) (because, revisions []string) {
	add := func(text string, revision uint64) {
		because = append(because, text)
		if revision == 0 {
			revisions = append(revisions, "-")
		} else {
			revisions = append(revisions, number(revision))
		}
	}
	for _, r := range slices.Concat(d.PassedBy, d.Rules) {
		add(r.Text, r.Revision)
	}
	for _, i := range d.IsolatedBy {
		text := refArg(i.Policy)
		if i.Spec > 0 {
			text += fmt.Sprintf(" specs[%d]", i.Spec)
		}
		add(d.Reason+": isolated by "+text, i.Revision)
	}
	if len(because) == len(d.PassedBy) {
		add(d.Reason, 0)
	}
	switch {
	case d.RequestRule != "":
		add("its HTTP or TLS rule: "+d.RequestRule, 0)
	case d.RequestProblem != "":
		add(d.RequestProblem, 0)
	case d.Requests != "" && (d.Reason == string(verdict.ByRequest) || d.Reason == string(verdict.ByDNSName)):
		add(d.Reason+"; open for "+d.Requests, 0)
	case d.Requests != "":
		add("open for "+d.Requests, 0)
	}
	return because, revisions
}

func (a *app) verdictParty(p *varvev1.VerdictParty) string {
	text := a.colors.strong.Sprint(p.Name)
	if p.Endpoint != "" && p.Endpoint != p.Name {
		text += " (" + p.Endpoint + ")"
	}
	if p.Node != "" {
		text += " on " + p.Node
	}
	return text
}
