// Package auditcmd has the commands of `varve audit`, which answer questions about the past.
package auditcmd

import (
	"strings"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// Audit returns `varve audit`.
func Audit(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("audit", "Ask the log what was allowed in the past, and who changed it", `
The answers are computed from the log. A name or an address means what it meant at
the moment that you ask about: a pod that is gone is found, and an address belongs to
who had it then. Moments are revisions, times or how long ago:
`+cmdline.MomentHelp, `
  varve audit outages --since 03:00
  varve audit at -2h
  varve audit at 4711 --tables node-1 --log march.varve
  varve audit why --from web --to db --port 5432
  varve audit why --from shop/web --to 192.0.2.7 --port 443 --at 2026-03-01T03:00:00Z
  varve audit bisect --from web --to db --port 5432 --since -2h
  varve audit reach --to shop/db --since 90d
  varve audit diff -1h now --kind policy-set
  varve audit provenance ipcache 10.244.0.5
  varve audit replay lockdown.yaml --since 24h`)
	cmd.AddCommand(auditAt(conn, out), auditVerify(conn, out), auditOutages(conn, out), auditWhy(conn, out),
		auditBisect(conn, out), auditDiff(conn, out), auditProvenance(conn, out))
	return cmd
}

// addQuestionFlags adds the flags of a question about one connection.
func addQuestionFlags(conn *connection.Connection, cmd *cobra.Command, from, to, port *string, about *varvev1.RequestQuestion) {
	flags := cmd.Flags()
	flags.StringVar(from, "from", "", "client: [NAMESPACE/]NAME of a pod or workload, node:NAME, an address or reserved:IDENTITY")
	flags.StringVar(to, "to", "",
		"server: [NAMESPACE/]NAME of a pod or workload, node:NAME, an address, reserved:IDENTITY, a DNS name, or service:[NAMESPACE/]NAME")
	flags.StringVar(port, "port", "",
		"server's port: 80 (TCP), 53/udp, a named port such as http, a type such as 8/icmp, or a protocol such as gre or 47/ip")
	for _, name := range []string{"from", "to", "port"} {
		_ = cmd.MarkFlagRequired(name)
	}
	_ = cmd.RegisterFlagCompletionFunc("from", complete.Flag(conn, complete.Endpoints))
	_ = cmd.RegisterFlagCompletionFunc("to", complete.Flag(conn, complete.Endpoints))
	_ = cmd.RegisterFlagCompletionFunc("port", cobra.NoFileCompletions)
	cmdline.AddRequestFlags(cmd, about)
}

// showEvents prints a table of events, with how each one affects the answer.
func showEvents(out *output.Printer, events []*varvev1.AuditEvent) {
	g := output.NewGrid("REVISION", "TIME", "ACTOR", "EVENT", "PART").Optional("ACTOR")
	for _, e := range events {
		g.Add(append(eventCells(out, e), strings.Join(e.Roles, "\n"))...)
	}
	out.PrintGrid(g, "no events")
}

// showNotes prints a table of users' notes.
func showNotes(out *output.Printer, notes []*varvev1.AuditEvent) {
	g := output.NewGrid("REVISION", "TIME", "ACTOR", "EVENT")
	for _, e := range notes {
		g.Add(eventCells(out, e)...)
	}
	out.PrintGrid(g, "")
}

func eventCells(out *output.Printer, e *varvev1.AuditEvent) []string {
	if !e.Kept {
		return []string{human.Number(e.Revision), "-", "-", out.Colors.Warn.Sprint("no longer kept")}
	}
	text := e.Text
	if e.Rejected != "" {
		text = out.Colors.Warn.Sprint("rejected: ") + e.Rejected
	}
	return []string{human.Number(e.Revision), out.Time(e.TimeUnixNs), render.Actor(e), text}
}

func partyText(out *output.Printer, p *varvev1.AuditParty) string {
	text := out.Colors.Strong.Sprint(p.Name)
	if p.Endpoint != "" && p.Endpoint != p.Name {
		text += " (" + p.Endpoint + ")"
	}
	if p.Address != "" && p.Address != p.Name {
		text += " " + p.Address
	}
	if p.Endpoint == "" && p.Node != "" {
		text += " (node " + p.Node + ")"
	}
	return text
}
