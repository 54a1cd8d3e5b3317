package cli

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/stateapi"
	"github.com/varve-net/varve/internal/nearest"
)

// diffLimit is how many rows of each kind a table shows if --limit is not given.
const diffLimit = 50

func (a *app) auditDiff() *cobra.Command {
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
` + momentHelp),
		Example: `
  varve audit diff 4711 4712
  varve audit diff -1h now --kind policy-set --kind policy-deleted
  varve audit diff 2026-03-01T02:00Z 2026-03-01T03:00Z --map policy --node node-1 -o json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return usagef("give two moments, FROM and TO, not %d", len(args))
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			for i, to := range []*string{&req.From, &req.To} {
				var err error
				if *to, err = a.moment(args[i]); err != nil {
					return &exitError{code: exitUsage, err: err}
				}
			}
			if a.output == formatTable && !cmd.Flags().Changed("limit") {
				req.Limit = diffLimit
			}
			stream, err := c.Audit.Diff(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			defer func() { _ = stream.Close() }()
			out := diffPrinter{app: a, limit: req.Limit}
			for stream.Receive() {
				if err := out.part(stream.Msg()); err != nil {
					return err
				}
			}
			if err := stream.Err(); err != nil {
				return err
			}
			out.flush()
			if out.differs {
				return errNo
			}
			return nil
		}),
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&req.Parts, "part", nil, "only these parts: events, state, tables")
	flags.StringSliceVar(&req.Kinds, "kind", nil, "only these kinds of events, such as policy-set, and of rows of the state, such as policy")
	flags.StringSliceVar(&req.Maps, "map", nil, "only these maps: "+strings.Join(loggedMaps, ", "))
	flags.StringVar(&req.Node, "node", "", "show the tables of this node (default the one that answers)")
	flags.Uint64Var(&req.Limit, "limit", 0, fmt.Sprintf("show at most this many rows of each kind (default all; in a table %d)", diffLimit))
	fixed := func(flag string, values []string) {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	}
	fixed("part", []string{"events", "state", "tables"})
	fixed("kind", append(kindNames(), stateapi.Kinds()...))
	fixed("map", loggedMaps)
	return a.withOutput(cmd)
}

// diffPrinter prints the parts of a diff as they arrive. In the table format, each kind of change has its own
// table with a heading.
type diffPrinter struct {
	*app
	limit   uint64
	differs bool
	heading string
	grid    *grid
	diffs   []string // of the rows in grid
	counts  []*varvev1.AuditDiffCount
}

func (p *diffPrinter) part(r *varvev1.AuditDiffResponse) error {
	if c := r.GetCount(); c != nil {
		p.differs = true
		p.counts = append(p.counts, c)
	}
	if p.output != formatTable {
		return p.printItem(r)
	}
	switch part := r.Part.(type) {
	case *varvev1.AuditDiffResponse_Span:
		fmt.Fprintf(p.stdout, "From %s to %s\n", p.revisionAt(part.Span.From.GetRevision(), part.Span.From.GetTimeUnixNs()), p.revisionAt(part.Span.To.GetRevision(), part.Span.To.GetTimeUnixNs()))
	case *varvev1.AuditDiffResponse_Event:
		p.tableFor("Events", "REVISION", "TIME", "ACTOR", "EVENT").add(p.eventCells(part.Event)...)
	case *varvev1.AuditDiffResponse_State:
		s := part.State
		sign, text := p.sign(printableText(s.Was), printableText(s.Is))
		p.tableFor("State", "", "KIND", "NAME", "ROW", "REVISION").add(sign, s.Kind, printableText(s.Name), labelShortener.Replace(text), revisionOrDash(s.Revision))
		if s.Diff != "" {
			p.diffs = append(p.diffs, s.Diff)
		}
	case *varvev1.AuditDiffResponse_Row:
		row := part.Row
		sign, text := p.sign(row.Was, row.Is)
		p.tableFor("Map "+row.Map, "", "KEY", "ROW", "BEHIND IT").add(sign, labelShortener.Replace(row.Key), labelShortener.Replace(text), rowCause(row))
	}
	return nil
}

// rowCause returns the rules and revisions that a row comes from.
func rowCause(row *varvev1.AuditRowChange) string {
	if len(row.Rules) > 0 || len(row.Revisions) == 0 {
		return orDash(ruleList(row.Rules, row.Revisions))
	}
	var out []string
	for _, r := range row.Revisions {
		out = append(out, number(r))
	}
	return "revision " + strings.Join(out, ", ")
}

// sign returns a sign for how a row changed (+, - or ~), and the old and new row.
func (p *diffPrinter) sign(was, is string) (sign, text string) {
	switch {
	case was == "":
		return p.colors.good.Sprint("+"), is
	case is == "":
		return p.colors.bad.Sprint("-"), was
	case was == is:
		return p.colors.warn.Sprint("~"), is
	}
	return p.colors.warn.Sprint("~"), was + "\n-> " + is
}

// tableFor returns the table with this heading. It prints the previous table if the heading is new.
func (p *diffPrinter) tableFor(heading string, header ...string) *grid {
	if p.heading != heading {
		p.flushTable()
		p.heading, p.grid = heading, newGrid(header...)
	}
	return p.grid
}

func (p *diffPrinter) flushTable() {
	if p.grid != nil {
		fmt.Fprintf(p.stdout, "\n%s\n", p.colors.strong.Sprint(p.heading))
		p.printGrid(p.grid, "")
		p.grid = nil
	}
	for _, diff := range p.diffs {
		fmt.Fprintln(p.stdout)
		p.printDiff(diff)
	}
	p.diffs = nil
}

// printDiff prints a unified diff in colours.
func (p *diffPrinter) printDiff(diff string) {
	for i, line := range strings.Split(strings.TrimSuffix(diff, "\n"), "\n") {
		switch line = printableText(line); {
		case i < 2:
			line = p.colors.strong.Sprint(line)
		case strings.HasPrefix(line, "+"):
			line = p.colors.good.Sprint(line)
		case strings.HasPrefix(line, "-"):
			line = p.colors.bad.Sprint(line)
		}
		fmt.Fprintln(p.stdout, line)
	}
}

func revisionOrDash(revision uint64) string {
	if revision == 0 {
		return "-"
	}
	return number(revision)
}

// flush prints the last table, and the numbers of changes.
func (p *diffPrinter) flush() {
	if p.output != formatTable {
		return
	}
	p.flushTable()
	if len(p.counts) == 0 {
		fmt.Fprintln(p.stdout, "\nNothing changed.")
		return
	}
	g := newGrid("PART", "KIND", "ADDED", "CHANGED", "REMOVED", "")
	for _, c := range p.counts {
		note := ""
		if total := c.Added + c.Changed + c.Removed; p.limit > 0 && total > p.limit {
			note = p.colors.warn.Sprintf("%d not shown", total-p.limit)
		}
		changed, removed := number(c.Changed), number(c.Removed)
		if c.Part == "events" {
			changed, removed = "-", "-"
		}
		g.add(c.Part, c.Kind, number(c.Added), changed, removed, note)
	}
	fmt.Fprintln(p.stdout)
	p.printGrid(g, "")
}

func (a *app) auditProvenance() *cobra.Command {
	var req varvev1.ProvenanceRequest
	cmd := &cobra.Command{
		Use:   "provenance MAP KEY...",
		Short: "Show the rule and the events behind one row of a BPF map",
		Long: `
Show the rule and the events behind one row of a node's BPF map, now or at any
revision. Maps and keys are as "varve bpf MAP list" prints them:
  endpoint  [NAMESPACE/]NAME, or the endpoint's id
  ipcache   a prefix; or an address, for which the longest prefix is taken
  class     SCOPE PEER
  policy    the row's number, as in "varve monitor -o json" and "audit why";
            or TABLE CLASS PROTOCOL PORTS`,
		Example: `
  varve audit provenance ipcache 10.244.0.5
  varve audit provenance endpoint default/web --at -2h
  varve audit provenance policy 4f1d7b0c9a2e8d35`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) < 2 {
				return usagef("give a map and a key of it")
			}
			return nil
		},
		ValidArgsFunction: a.completeRow,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			req.Map, req.Key = args[0], args[1:]
			if !slices.Contains(loggedMaps, req.Map) {
				return usagef("map %q: give one of %s%s", req.Map, strings.Join(loggedMaps, ", "), nearest.Hint(req.Map, slices.Values(loggedMaps)))
			}
			resp, err := c.Audit.Provenance(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			return a.print(resp.Msg, func() { a.showProvenance(resp.Msg) })
		}),
	}
	cmd.Flags().StringVar(&req.Node, "node", "", "show the map of this node (default the one that answers)")
	return a.withAt(a.withOutput(cmd), &req.At)
}

func (a *app) showProvenance(r *varvev1.ProvenanceResponse) {
	g := newGrid()
	g.add("Row", fmt.Sprintf("%s of map %s, node %s, at %s", labelShortener.Replace(r.Key), r.Map, r.Node, a.revisionAt(r.At.GetRevision(), r.At.GetTimeUnixNs())))
	g.add("Value", labelShortener.Replace(r.Value))
	g.add("Rules", orDash(strings.Join(r.Rules, ", ")))
	a.printGrid(g, "")
	fmt.Fprintln(a.stdout)
	g = newGrid("REVISION", "TIME", "ACTOR", "EVENT")
	for _, e := range r.Events {
		g.add(a.eventCells(e)...)
	}
	a.printGrid(g, "this row comes from no event: every table has it")
}
