package auditcmd

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

// diffLimit is how many rows of each kind a table shows if --limit is not given.
const diffLimit = 50

func auditDiff(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.AuditDiffRequest
	cmd := &cobra.Command{
		Use:   "diff FROM TO",
		Short: "Show what happened between two moments",
		Long: strings.TrimSpace(`
Show what happened between two moments: the events, the rows of the state that they
changed, and the changed rows of a node's BPF maps with their rules and revisions. Each
changed object also has a diff of its YAML. A table shows only some rows of each kind and
counts the rest. -o json prints one line for each change, and all of them unless you give
--limit. The exit code is 1 if anything changed. The log's own bookkeeping, such as request
ids, is shown only if --kind names it. Moments are
` + cmdline.MomentHelp),
		Example: `
  varve audit diff 4711 4712
  varve audit diff -1h now --kind policy-set --kind policy-deleted
  varve audit diff 2026-03-01T02:00Z 2026-03-01T03:00Z --map policy --node node-1 -o json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return exit.Usagef("give two moments, FROM and TO, not %d", len(args))
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			for i, to := range []*string{&req.From, &req.To} {
				var err error
				*to, err = cmdline.Moment(out, args[i])
				if err != nil {
					return &exit.Error{Code: exit.Usage, Err: err}
				}
			}
			if out.Format == output.Table && !cmd.Flags().Changed("limit") {
				req.Limit = diffLimit
			}
			stream, err := c.Audit.Diff(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			defer func() { _ = stream.Close() }()
			printer := diffPrinter{out: out, limit: req.Limit}
			for stream.Receive() {
				if err := printer.part(stream.Msg()); err != nil {
					return err
				}
			}
			if err := stream.Err(); err != nil {
				return err
			}
			printer.flush()
			return report.Exit(finding.Report{Broken: printer.differs})
		}),
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&req.Parts, "part", nil, "only these parts: events, state, tables")
	flags.StringSliceVar(&req.Kinds, "kind", nil, "only these kinds of events, such as policy-set, and of rows of the state, such as policy")
	flags.StringSliceVar(&req.Maps, "map", nil, "only these maps: "+strings.Join(render.LoggedBPFMaps, ", "))
	flags.StringVar(&req.Node, "node", "", "show the tables of this node (default the one that answers)")
	flags.Uint64Var(&req.Limit, "limit", 0, fmt.Sprintf("show at most this many rows of each kind (default all; in a table %d)", diffLimit))
	fixed := func(flag string, values []string) {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	}
	fixed("part", []string{"events", "state", "tables"})
	fixed("kind", append(render.KindNames(), restore.StateKinds()...))
	fixed("map", render.LoggedBPFMaps)
	return out.WithFlag(cmd)
}

// diffPrinter prints the parts of a diff as they arrive. In the table format, each kind of change has its own
// table with a heading.
type diffPrinter struct {
	out     *output.Printer
	limit   uint64
	differs bool
	heading string
	grid    *output.Grid
	diffs   []string // of the rows in grid
	counts  []*varvev1.AuditDiffCount
}

func (p *diffPrinter) part(r *varvev1.AuditDiffResponse) error {
	if c := r.GetCount(); c != nil {
		p.differs = true
		p.counts = append(p.counts, c)
	}
	if p.out.Format != output.Table {
		return p.out.PrintItem(r)
	}
	switch part := r.Part.(type) {
	case *varvev1.AuditDiffResponse_Span:
		fmt.Fprintf(p.out.Stdout, "From %s to %s\n", p.out.RevisionAt(part.Span.From.GetRevision(), part.Span.From.GetTimeUnixNs()),
			p.out.RevisionAt(part.Span.To.GetRevision(), part.Span.To.GetTimeUnixNs()))
	case *varvev1.AuditDiffResponse_Event:
		p.tableFor("Events", "REVISION", "TIME", "ACTOR", "EVENT").Add(eventCells(p.out, part.Event)...)
	case *varvev1.AuditDiffResponse_State:
		s := part.State
		sign, text := p.sign(human.Printable(s.Was), human.Printable(s.Is))
		p.tableFor("State", "", "KIND", "NAME", "ROW", "REVISION").
			Add(sign, s.Kind, human.Printable(s.Name), human.LabelShortener.Replace(text), revisionOrDash(s.Revision))
		if s.Diff != "" {
			p.diffs = append(p.diffs, s.Diff)
		}
	case *varvev1.AuditDiffResponse_Row:
		row := part.Row
		sign, text := p.sign(row.Was, row.Is)
		p.tableFor("Map "+row.Map, "", "KEY", "ROW", "BEHIND IT").
			Add(sign, human.LabelShortener.Replace(row.Key), human.LabelShortener.Replace(text), rowCause(row))
	}
	return nil
}

// rowCause returns the rules and revisions that a row comes from.
func rowCause(row *varvev1.AuditRowChange) string {
	if len(row.Rules) > 0 || len(row.Revisions) == 0 {
		return human.OrDash(render.RuleList(row.Rules, row.Revisions))
	}
	var out []string
	for _, r := range row.Revisions {
		out = append(out, human.Number(r))
	}
	return "revision " + strings.Join(out, ", ")
}

// sign returns a sign for how a row changed (+, - or ~), and the old and new row.
func (p *diffPrinter) sign(was, is string) (sign, text string) {
	switch {
	case was == "":
		return p.out.Colors.Good.Sprint("+"), is
	case is == "":
		return p.out.Colors.Bad.Sprint("-"), was
	case was == is:
		return p.out.Colors.Warn.Sprint("~"), is
	}
	return p.out.Colors.Warn.Sprint("~"), was + "\n-> " + is
}

// tableFor returns the table with this heading. It prints the previous table if the heading is new.
func (p *diffPrinter) tableFor(heading string, header ...string) *output.Grid {
	if p.heading != heading {
		p.flushTable()
		p.heading, p.grid = heading, output.NewGrid(header...)
	}
	return p.grid
}

func (p *diffPrinter) flushTable() {
	if p.grid != nil {
		fmt.Fprintf(p.out.Stdout, "\n%s\n", p.out.Colors.Strong.Sprint(p.heading))
		p.out.PrintGrid(p.grid, "")
		p.grid = nil
	}
	for _, diff := range p.diffs {
		fmt.Fprintln(p.out.Stdout)
		p.printDiff(diff)
	}
	p.diffs = nil
}

// printDiff prints a unified diff in colours.
func (p *diffPrinter) printDiff(diff string) {
	for i, line := range strings.Split(strings.TrimSuffix(diff, "\n"), "\n") {
		if i < 2 {
			fmt.Fprintln(p.out.Stdout, p.out.Colors.Strong.Sprint(human.Printable(line)))
		} else {
			fmt.Fprintln(p.out.Stdout, render.DiffLine(p.out, line))
		}
	}
}

func revisionOrDash(revision uint64) string {
	if revision == 0 {
		return "-"
	}
	return human.Number(revision)
}

// flush prints the last table, and the numbers of changes.
func (p *diffPrinter) flush() {
	if p.out.Format != output.Table {
		return
	}
	p.flushTable()
	if len(p.counts) == 0 {
		fmt.Fprintln(p.out.Stdout, "\nNothing changed.")
		return
	}
	g := output.NewGrid("PART", "KIND", "ADDED", "CHANGED", "REMOVED", "")
	for _, c := range p.counts {
		note := ""
		if total := c.Added + c.Changed + c.Removed; p.limit > 0 && total > p.limit {
			note = p.out.Colors.Warn.Sprintf("%d not shown", total-p.limit)
		}
		changed, removed := human.Number(c.Changed), human.Number(c.Removed)
		if c.Part == "events" {
			changed, removed = "-", "-"
		}
		g.Add(c.Part, c.Kind, human.Number(c.Added), changed, removed, note)
	}
	fmt.Fprintln(p.out.Stdout)
	p.out.PrintGrid(g, "")
}

func auditProvenance(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ProvenanceRequest
	cmd := &cobra.Command{
		Use:   "provenance MAP KEY...",
		Short: "Show the rule and the events behind one row of a BPF map",
		Long: `
Show the rule and the events behind one row of a node's BPF map, now or at any
revision. Maps and keys are as "varve bpf MAP list" prints them:
  endpoint  [NAMESPACE/]NAME, or the endpoint's id
  ipcache   a CIDR; or an address, for which the longest prefix is taken
  class     SCOPE PEER
  policy    the row's number, as in "varve monitor -o json" and "audit why";
            or TABLE CLASS PROTOCOL PORTS`,
		Example: `
  varve audit provenance ipcache 10.244.0.5
  varve audit provenance endpoint default/web --at -2h
  varve audit provenance policy 4f1d7b0c9a2e8d35`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) < 2 {
				return exit.Usagef("give a map and a key of it")
			}
			return nil
		},
		ValidArgsFunction: completeRow(conn),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req.Map, req.Key = args[0], args[1:]
			if !slices.Contains(render.LoggedBPFMaps, req.Map) {
				return exit.Usagef("map %q: give one of %s%s",
					req.Map, strings.Join(render.LoggedBPFMaps, ", "), phrase.Hint(req.Map, slices.Values(render.LoggedBPFMaps)))
			}
			resp, err := c.Audit.Provenance(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			return out.Print(resp.Msg, func() { showProvenance(out, resp.Msg) })
		}),
	}
	cmd.Flags().StringVar(&req.Node, "node", "", "show the map of this node (default the one that answers)")
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func showProvenance(out *output.Printer, r *varvev1.ProvenanceResponse) {
	g := output.NewGrid()
	g.Add("Row", fmt.Sprintf("%s of map %s, node %s, at %s",
		human.LabelShortener.Replace(r.Key), r.Map, r.Node, out.RevisionAt(r.At.GetRevision(), r.At.GetTimeUnixNs())))
	g.Add("Value", human.LabelShortener.Replace(r.Value))
	g.Add("Rules", human.OrDash(strings.Join(r.Rules, ", ")))
	out.PrintGrid(g, "")
	fmt.Fprintln(out.Stdout)
	g = output.NewGrid("REVISION", "TIME", "ACTOR", "EVENT")
	for _, e := range r.Events {
		g.Add(eventCells(out, e)...)
	}
	out.PrintGrid(g, "this row comes from no event: every table has it")
}
