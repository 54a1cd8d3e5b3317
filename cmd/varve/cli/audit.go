package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/model/author"
)

func (a *app) auditCommand() *cobra.Command {
	cmd := group("audit", "Ask the log what was allowed in the past, and who changed it", `
The answers are computed from the log. A name or an address means what it meant at
the moment that you ask about: a pod that is gone is found, and an address belongs to
who had it then. Moments are revisions, times or how long ago:
`+momentHelp, `
  varve audit at -2h
  varve audit at 4711 --tables node-1 --log march.varve
  varve audit why --from web --to db --port 5432
  varve audit why --from shop/web --to 192.0.2.7 --port 443 --at 2026-03-01T03:00:00Z
  varve audit bisect --from web --to db --port 5432 --since -2h
  varve audit diff -1h now --kind policy-set
  varve audit provenance ipcache 10.244.0.5
  varve audit replay lockdown.yaml --since 24h`)
	cmd.AddCommand(a.auditAt(), a.auditVerify(), a.auditWhy(), a.auditBisect(), a.auditDiff(), a.auditProvenance(), a.auditReplay())
	return cmd
}

const momentHelp = "4711, 2026-03-01T03:00:00Z, -2h, now"

// addQuestionFlags adds the flags of a question about one connection.
func (a *app) addQuestionFlags(cmd *cobra.Command, from, to, port *string, about *varvev1.RequestQuestion) {
	flags := cmd.Flags()
	flags.StringVar(from, "from", "", "client: [NAMESPACE/]NAME, node:NAME, an address or reserved:IDENTITY")
	flags.StringVar(to, "to", "", "server: the same, a DNS name, or service:[NAMESPACE/]NAME")
	flags.StringVar(port, "port", "", "server's port: 80 (TCP), 53/udp, a named port such as http, or a type such as 8/icmp")
	for _, name := range []string{"from", "to", "port"} {
		_ = cmd.MarkFlagRequired(name)
	}
	_ = cmd.RegisterFlagCompletionFunc("from", a.completeEndpointFlag)
	_ = cmd.RegisterFlagCompletionFunc("to", a.completeEndpointFlag)
	_ = cmd.RegisterFlagCompletionFunc("port", cobra.NoFileCompletions)
	addRequestFlags(cmd, about)
}

// outcome returns the text for an outcome, in colour.
func (a *app) outcome(o string) string {
	switch o {
	case "allowed":
		return a.colors.good.Sprint(o)
	case "denied":
		return a.colors.bad.Sprint(o)
	}
	return a.colors.warn.Sprint(o)
}

// showEvents prints a table of events, with how each one affects the answer.
func (a *app) showEvents(events []*varvev1.AuditEvent) {
	g := newGrid("REVISION", "TIME", "ACTOR", "EVENT", "PART").optional("ACTOR")
	for _, e := range events {
		g.add(append(a.eventCells(e), strings.Join(e.Roles, "\n"))...)
	}
	a.printGrid(g, "no events")
}

// showNotes prints a table of users' notes.
func (a *app) showNotes(notes []*varvev1.AuditEvent) {
	g := newGrid("REVISION", "TIME", "ACTOR", "EVENT")
	for _, e := range notes {
		g.add(a.eventCells(e)...)
	}
	a.printGrid(g, "")
}

func (a *app) eventCells(e *varvev1.AuditEvent) []string {
	if !e.Kept {
		return []string{number(e.Revision), "-", "-", a.colors.warn.Sprint("no longer kept")}
	}
	text := e.Text
	if e.Rejected != "" {
		text = a.colors.warn.Sprint("rejected: ") + e.Rejected
	}
	return []string{number(e.Revision), a.formatTime(e.TimeUnixNs), actorName(e), text}
}

// actorName names who caused an event. For a node's own facts that is the node.
func actorName(e *varvev1.AuditEvent) string {
	if e.Node != "" && strings.HasPrefix(e.Actor, "node:") {
		return "node " + e.Node
	}
	return orDash(author.Text(e.Actor))
}

func (a *app) partyText(p *varvev1.AuditParty) string {
	text := a.colors.strong.Sprint(p.Name)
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

// revisionAt returns a text with a revision and its time.
func (a *app) revisionAt(revision uint64, ns int64) string {
	if ns == 0 {
		return fmt.Sprintf("revision %d", revision)
	}
	return fmt.Sprintf("revision %d of %s", revision, time.Unix(0, ns).In(a.zone).Format(time.RFC3339))
}
