package cli

import (
	"encoding/hex"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/policy"
)

func (a *app) auditAt() *cobra.Command {
	var req varvev1.AuditAtRequest
	cmd := &cobra.Command{
		Use:   "at MOMENT",
		Short: "Show the whole state, or a node's tables, at a past moment",
		Long: strings.TrimSpace(`
Show the state as it was at a moment. With --tables, show the rows that a node's BPF maps
should have held then. The digests are the same on every agent, and for an export of the
log. A moment is one of
` + momentHelp),
		Example: `
  varve audit at -2h
  varve audit at 2026-03-01T03:00:00Z --summary
  varve audit at 4711 --tables node-1 -o json
  varve audit at now --log march.varve`,
		Args: oneArg("MOMENT"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if req.At, err = a.moment(args[0]); err != nil {
				return &exitError{code: exitUsage, err: err}
			}
			c, err := a.dial()
			if err != nil {
				return err
			}
			resp, err := c.Audit.At(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			return a.print(resp.Msg, func() { a.showAt(resp.Msg, req.Summary) })
		},
	}
	cmd.Flags().StringVar(&req.Node, "tables", "", "show the tables of this node instead of the state")
	cmd.Flags().BoolVar(&req.Summary, "summary", false, "show only digests and numbers")
	return a.withOutput(cmd)
}

func (a *app) showAt(r *varvev1.AuditAtResponse, summary bool) {
	g := newGrid()
	g.add("At", a.revisionAt(r.At.GetRevision(), r.At.GetTimeUnixNs()))
	g.add("Cluster", r.Cluster)
	g.add("Chain", hex.EncodeToString(r.Chain))
	g.add("State digest", hex.EncodeToString(r.StateDigest))
	if r.Node != "" {
		g.add("Node", r.Node)
		g.add("Tables digest", hex.EncodeToString(r.TablesDigest))
		for _, t := range r.Tables {
			g.add("  "+t.Name, fmt.Sprintf("%s, %s", plural(int(t.Rows), "row"), shortHash(t.Digest)))
		}
	}
	addCounts(g, r)
	a.printGrid(g, "")
	if summary {
		return
	}
	if r.Node != "" {
		for _, show := range []struct {
			name string
			show func(*varvev1.DumpResponse)
		}{{"Endpoints", a.showEndpointMap}, {"IP cache", a.showIPCache}, {"Classes", a.showClasses}, {"Policy", a.showPolicyMap}, {"Names", a.showFQDNMap}} {
			a.heading(show.name)
			show.show(r.Rows)
		}
		for _, t := range r.Rows.GetTables() {
			a.heading(t.Title)
			a.showTable(t)
		}
		return
	}
	a.heading("Nodes")
	a.showNodes(r.Nodes)
	a.heading("Namespaces")
	g = newGrid("NAME", "REVISION", "LABELS")
	for _, n := range r.Namespaces {
		g.add(n.Name, number(n.Revision), orDash(labelList(n.Labels)))
	}
	a.printGrid(g, "no namespaces")
	a.heading("Endpoints")
	g = newGrid("NAMESPACE", "NAME", "NODE", "IDENTITY", "IPV4", "IPV6", "REVISION", "LABELS").optional("IPV6", "IDENTITY", "NODE", "LABELS")
	for _, e := range r.Endpoints {
		g.add(e.Namespace, e.Name, e.Node, number(e.Identity), orDash(e.Ipv4), orDash(e.Ipv6), number(e.Revision), orDash(labelList(e.Labels)))
	}
	a.printGrid(g, "no endpoints")
	a.heading("Policies")
	g = newGrid("KIND", "NAMESPACE", "NAME", "REVISION", "RULES", "ENDPOINTS").optional("REVISION", "RULES")
	for _, p := range r.Policies {
		g.add(policy.KindName(p.Ref.GetKind()), orDash(p.Ref.GetNamespace()), p.Ref.GetName(), number(p.Revision), number(ruleCount(p.Specs)), number(len(p.Endpoints)))
	}
	a.printGrid(g, "no policies")
	a.heading("Identities")
	g = newGrid("ID", "ENDPOINTS", "SINCE", "LABELS")
	for _, id := range r.Identities {
		g.add(number(id.Id), number(id.Endpoints), number(id.Revision), securityLabels(id.Labels))
	}
	a.printGrid(g, "no identities")
	a.heading("Names")
	g = newGrid("ENDPOINT", "NAME", "REVISION", "ADDRESSES", "VIA").optional("VIA", "REVISION")
	for _, n := range r.Names {
		addresses := make([]string, len(n.Addresses))
		for i, addr := range n.Addresses {
			addresses[i] = addr.Address + a.until(addr.ExpiresUnixNs)
		}
		g.add(n.Endpoint, n.Name, number(n.Revision), strings.Join(addresses, ", "), orDash(strings.Join(n.Chain, " ")))
	}
	a.printGrid(g, "no names")
	for _, t := range r.State {
		a.showStateRows(t)
	}
	if len(r.Notes) > 0 {
		a.heading("Notes, the newest of each stream")
		a.showNotes(r.Notes)
	}
}

// addCounts adds a line with the number of rows for each table of the state.
func addCounts(g *grid, r *varvev1.AuditAtResponse) {
	if len(r.State) == 0 { // from an agent of an older release
		for _, c := range r.Counts {
			g.add("  "+c.What, number(c.Count))
		}
	}
	for _, t := range r.State {
		if t.RemoteCount > 0 {
			g.add("  "+t.Name, fmt.Sprintf("%d, and %d of other clusters", t.Count, t.RemoteCount))
		} else {
			g.add("  "+t.Name, number(t.Count))
		}
	}
}

func (a *app) showStateRows(t *varvev1.AuditStateTable) {
	if len(t.Rows) == 0 {
		return
	}
	title := strings.ToUpper(t.Name[:1]) + t.Name[1:]
	if uint64(len(t.Rows)) == t.RemoteCount {
		title += " of other clusters"
	}
	a.heading(title)
	g := newGrid("NAME", "REVISION", "ROW")
	for _, r := range t.Rows {
		g.add(printableText(r.Name), revisionOrDash(r.Revision), printableText(r.Text))
	}
	a.printGrid(g, "")
}

func (a *app) heading(text string) { fmt.Fprintf(a.stdout, "\n%s\n", a.colors.strong.Sprint(text)) }
