package auditcmd

import (
	"encoding/hex"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/policy"
)

func auditAt(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AuditAtRequest
	cmd := &cobra.Command{
		Use:   "at MOMENT",
		Short: "Show the whole state, or a node's tables, at a past moment",
		Long: strings.TrimSpace(`
Show the state as it was at a moment. With --tables, show the rows that a node's BPF maps
should have held then. The digests are the same on every agent, and for an export of the
log. A moment is one of
` + cmdline.MomentHelp),
		Example: `
  varve audit at -2h
  varve audit at 2026-03-01T03:00:00Z --summary
  varve audit at 4711 --tables node-1 -o json
  varve audit at now --log march.varve`,
		Args: cmdline.OneArg("MOMENT"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req.At, err = cmdline.Moment(out, args[0])
			if err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			c, err := conn.Dial(cmd.Context())
			if err != nil {
				return err
			}
			resp, err := c.Audit.At(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			return out.Print(resp.Msg, func() { showAt(out, resp.Msg, req.Summary) })
		},
	}
	cmd.Flags().StringVar(&req.Node, "tables", "", "show the tables of this node instead of the state")
	cmd.Flags().BoolVar(&req.Summary, "summary", false, "show only digests and numbers")
	return out.WithFlag(cmd)
}

func showAt(out *output.Printer, r *varvev1.AuditAtResponse, summary bool) {
	g := output.NewGrid()
	g.Add("At", out.RevisionAt(r.At.GetRevision(), r.At.GetTimeUnixNs()))
	g.Add("Cluster", r.Cluster)
	g.Add("Chain", hex.EncodeToString(r.Chain))
	g.Add("State digest", hex.EncodeToString(r.StateDigest))
	if r.Node != "" {
		g.Add("Node", r.Node)
		g.Add("Tables digest", hex.EncodeToString(r.TablesDigest))
		for _, t := range r.Tables {
			g.Add("  "+t.Name, fmt.Sprintf("%s, %s", human.Plural(int(t.Rows), "row"), human.ShortHash(t.Digest)))
		}
	}
	render.AddCounts(g, r)
	out.PrintGrid(g, "")
	if summary {
		return
	}
	if r.Node != "" {
		for _, show := range []struct {
			name string
			show func(*output.Printer, *varvev1.DumpResponse)
		}{
			{"Endpoints", render.ShowEndpointMap}, {"IP cache", render.ShowIPCache},
			{"Classes", render.ShowClasses}, {"Policy", render.ShowPolicyMap}, {"Names", render.ShowFQDNMap},
		} {
			heading(out, show.name)
			show.show(out, r.Rows)
		}
		for _, t := range r.Rows.GetTables() {
			heading(out, t.Title)
			render.ShowTable(out, t)
		}
		return
	}
	heading(out, "Nodes")
	render.ShowNodes(out, r.Nodes)
	heading(out, "Namespaces")
	g = output.NewGrid("NAME", "REVISION", "LABELS")
	for _, n := range r.Namespaces {
		g.Add(n.Name, human.Number(n.Revision), human.OrDash(human.Labels(n.Labels)))
	}
	out.PrintGrid(g, "no namespaces")
	heading(out, "Endpoints")
	g = output.NewGrid("NAMESPACE", "NAME", "NODE", "IDENTITY", "IPV4", "IPV6", "REVISION", "LABELS").
		Optional("IPV6", "IDENTITY", "NODE", "LABELS")
	for _, e := range r.Endpoints {
		g.Add(e.Namespace, e.Name, e.Node, human.Number(e.Identity), human.OrDash(e.Ipv4),
			human.OrDash(e.Ipv6), human.Number(e.Revision), human.OrDash(human.Labels(e.Labels)))
	}
	out.PrintGrid(g, "no endpoints")
	heading(out, "Policies")
	g = output.NewGrid("KIND", "NAMESPACE", "NAME", "REVISION", "RULES", "ENDPOINTS").Optional("REVISION", "RULES")
	for _, p := range r.Policies {
		g.Add(policy.KindName(p.Ref.GetKind()), human.OrDash(p.Ref.GetNamespace()), p.Ref.GetName(),
			human.Number(p.Revision), human.Number(render.RuleCount(p.Specs)), human.Number(len(p.Endpoints)))
	}
	out.PrintGrid(g, "no policies")
	heading(out, "Identities")
	g = output.NewGrid("ID", "ENDPOINTS", "SINCE", "LABELS")
	for _, id := range r.Identities {
		g.Add(human.Number(id.Id), human.Number(id.Endpoints), human.Number(id.Revision), human.SecurityLabels(id.Labels))
	}
	out.PrintGrid(g, "no identities")
	heading(out, "Names")
	g = output.NewGrid("ENDPOINT", "NAME", "REVISION", "ADDRESSES", "VIA").Optional("VIA", "REVISION")
	for _, n := range r.Names {
		addresses := make([]string, len(n.Addresses))
		for i, addr := range n.Addresses {
			addresses[i] = addr.Address + human.Until(addr.ExpiresUnixNs)
		}
		g.Add(n.Endpoint, n.Name, human.Number(n.Revision), strings.Join(addresses, ", "), human.OrDash(strings.Join(n.Chain, " ")))
	}
	out.PrintGrid(g, "no names")
	for _, t := range r.State {
		showStateRows(out, t)
	}
	if len(r.Notes) > 0 {
		heading(out, "Notes, the newest of each stream")
		showNotes(out, r.Notes)
	}
}

func showStateRows(out *output.Printer, t *varvev1.AuditStateTable) {
	if len(t.Rows) == 0 {
		return
	}
	title := strings.ToUpper(t.Name[:1]) + t.Name[1:]
	if uint64(len(t.Rows)) == t.RemoteCount {
		title += " of other clusters"
	}
	heading(out, title)
	g := output.NewGrid("NAME", "REVISION", "ROW")
	for _, r := range t.Rows {
		g.Add(human.Printable(r.Name), revisionOrDash(r.Revision), human.Printable(r.Text))
	}
	out.PrintGrid(g, "")
}

func heading(out *output.Printer, text string) {
	fmt.Fprintf(out.Stdout, "\n%s\n", out.Colors.Strong.Sprint(text))
}
