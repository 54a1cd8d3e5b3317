package policycmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func policyVerdict(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.VerdictRequest
	var about varvev1.RequestQuestion
	cmd := &cobra.Command{
		Use:   "verdict --from PARTY --to PARTY --port PORT",
		Short: "Show whether policy allows a connection, and which rule decides",
		Long: `
Tell whether a source may open a connection to a destination, by the policies of now or of
--at. The answer has both directions, egress of --from and ingress of --to, each with
the rules that decide, or the default. The exit code is 1 if the connection is denied,
and 4 if it is undecided: varve could not see something that may change the answer.
"audited" means that policy would deny it, but audit mode lets it pass.

Addresses that --from learned from DNS count until they expire. If --to is a DNS name,
the answer is about the addresses that --from knows for it, and shows the rules that
select the name.

With --method, --path, --host or --header, the question is about an HTTP request, with
--server-name about a TLS connection. Use them where a policy has rules.http or
serverNames.

--to is whatever the client dials: also node:NAME, or a service as service:[NAMESPACE/]NAME,
by its DNS name, by one of its addresses or at a NodePort. Policy applies to the backend that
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
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			_, isProtocol := policy.ParsePortless(req.Port)
			if !isProtocol && !strings.Contains(req.Port, "/") {
				req.Port += "/tcp"
			}
			req.Request = cmdline.RequestFromFlags(&about)
			resp, err := c.Policies.Verdict(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			answer := verdictReport(resp.Msg)
			return cmp.Or(out.Print(resp.Msg, func() { showVerdict(out, resp.Msg, answer) }), report.Exit(answer))
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&req.From, "from", "", "client: [NAMESPACE/]NAME of a pod or workload, node:NAME, an address or reserved:IDENTITY")
	flags.StringVar(&req.To, "to", "",
		"server: [NAMESPACE/]NAME of a pod or workload, node:NAME, an address, reserved:IDENTITY, a DNS name, or service:[NAMESPACE/]NAME")
	flags.StringVar(&req.Port, "port", "",
		"server's port: 80/tcp, 53/udp, 3868/sctp; a type: 8/icmp, 128/icmpv6; or a protocol without ports: gre, 47/ip")
	cmdline.AddRequestFlags(cmd, &about)
	for _, name := range []string{"from", "to", "port"} {
		_ = cmd.MarkFlagRequired(name)
	}
	_ = cmd.RegisterFlagCompletionFunc("from", complete.Flag(conn, complete.Endpoints))
	_ = cmd.RegisterFlagCompletionFunc("to", complete.Flag(conn, complete.Endpoints))
	_ = cmd.RegisterFlagCompletionFunc("port", cobra.NoFileCompletions)
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

// verdictReport leaves out the conclusion if the table of directions says it all.
func verdictReport(v *varvev1.VerdictResponse) finding.Report {
	r := finding.DecodeReport(v.Findings, v.Doubts)
	r.Broken = !v.Allowed && len(r.Gaps) == 0
	if len(v.Findings) == 0 { // an agent of the last release sends only the sentences
		r.Findings = finding.Of(finding.Quote(finding.Verdict, v.Explanation), finding.Quote(finding.Caveat, v.Caveat))
	}
	inTable := []verdict.Result{verdict.ResultAllowed, verdict.ResultAudited, verdict.ResultPolicy, verdict.ResultRequestRefused}
	if slices.Contains(inTable, verdict.Result(v.Reason)) {
		r.Findings = finding.Without(r.Findings, finding.Verdict)
	}
	return r
}

func showVerdict(out *output.Printer, v *varvev1.VerdictResponse, r finding.Report) {
	outcome := "denied"
	switch {
	case len(v.Doubts) > 0:
		outcome = "undecided"
	case v.Audited:
		outcome = "audited"
	case v.Allowed:
		outcome = "allowed"
	}
	fmt.Fprintf(out.Stdout, "%s  %s -> %s, port %s, at %s\n\n",
		render.Outcome(out, outcome), verdictParty(out, v.From), verdictParty(out, v.To), v.Port,
		out.RevisionAt(v.Revision, v.At.GetTimeUnixNs()))
	if report.WriteAll(out, r) {
		fmt.Fprintln(out.Stdout)
	}
	if v.Egress.Reason == string(verdict.NotEvaluated) {
		return
	}
	g := output.NewGrid("DIRECTION", "OF", "VERDICT", "BECAUSE", "REVISION").Optional("REVISION")
	for _, d := range []struct {
		name    string
		subject *varvev1.VerdictParty
		verdict *varvev1.DirectionVerdict
	}{{"egress", v.From, v.Egress}, {"ingress", v.To, v.Ingress}} {
		verdict := render.Verdict(out, "deny")
		switch {
		case d.verdict.Audited:
			verdict = render.Outcome(out, "audit")
		case d.verdict.Allowed:
			verdict = render.Verdict(out, "allow")
		}
		because, revisions := render.Reasons(d.verdict)
		g.Add(d.name, d.subject.Name, verdict, strings.Join(because, "\n"), strings.Join(revisions, "\n"))
	}
	out.PrintGrid(g, "")
	render.ShowVerdictService(out, v.Service)
	if v.Audited {
		fmt.Fprintf(out.Stdout, "\nAudit mode lets it pass and reports it. Without audit mode it would be denied, as above.\n")
	}
	if v.Name == nil || v.Service != nil {
		render.ShowLearned(out, v.From.Name, v.Egress.ByName, v.Egress.Facts)
		return
	}
	if v.Name.Judged == "" {
		fmt.Fprintf(out.Stdout, "\nThis is the answer for any outside address that no rule names: %s knows no valid address of %s.\n",
			v.From.Name, v.Name.Name)
	} else {
		fmt.Fprintf(out.Stdout, "\nThis is the answer for %s.\n", v.Name.Judged)
	}
	for _, f := range v.Name.Addresses {
		fmt.Fprintf(out.Stdout, "  %s\n", render.LearnedText(out, f))
	}
	if len(v.Name.Rules) == 0 {
		fmt.Fprintf(out.Stdout, "No toFQDNs rule selects %s on this port.\n", v.Name.Name)
		return
	}
	fmt.Fprintf(out.Stdout, "These rules select %s; "+
		"unless a deny comes first, they allow the addresses that %s gets when it looks up the name:\n", v.Name.Name, v.From.Name)
	for _, r := range v.Name.Rules {
		fmt.Fprintf(out.Stdout, "  %s (revision %d)\n", r.Text, r.Revision)
	}
}

func verdictParty(out *output.Printer, p *varvev1.VerdictParty) string {
	text := out.Colors.Strong.Sprint(p.Name)
	if p.Endpoint != "" && p.Endpoint != p.Name {
		text += " (" + p.Endpoint + ")"
	}
	if p.Node != "" {
		text += " on " + p.Node
	}
	return text
}
