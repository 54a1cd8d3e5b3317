package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/pbjson"
	"github.com/varve-net/varve/internal/yamltext"
)

// Output formats.
const (
	formatTable = "table"
	formatWide  = "wide" // a table with all columns, even if the terminal is too narrow
	formatJSON  = "json"
	formatYAML  = "yaml"
	formatJUnit = "junit" // only for test reports
)

var formats = []string{formatTable, formatWide, formatJSON, formatYAML}

// formatValue is the value of -o: one of the command's formats.
type formatValue struct {
	app     *app
	formats []string
}

func (v formatValue) String() string { return v.app.output }
func (v formatValue) Type() string   { return "format" }
func (v formatValue) Set(s string) error {
	if !slices.Contains(v.formats, s) {
		return fmt.Errorf("is not one of %s", strings.Join(v.formats, ", "))
	}
	if v.app.wide = s == formatWide; v.app.wide {
		s = formatTable
	}
	v.app.output = s
	return nil
}

// withOutput adds the flag -o to a command. more are formats besides those that all commands have.
func (a *app) withOutput(cmd *cobra.Command, more ...string) *cobra.Command {
	formats := slices.Concat(formats, more)
	cmd.Flags().VarP(formatValue{a, formats}, "output", "o", "output: "+strings.Join(formats, ", "))
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// print writes a message in the chosen format, as one document. human writes it as text or a table.
func (a *app) print(m proto.Message, human func()) error {
	if a.output == formatTable {
		human()
		return nil
	}
	doc, err := pbjson.MarshalWhole(m)
	if err != nil {
		return err
	}
	return a.printJSON(doc)
}

// callAndPrint calls a method of the API, and prints the response with a.print.
func callAndPrint[Q, R any, M interface {
	*R
	proto.Message
}](a *app, cmd *cobra.Command, method func(context.Context, *connect.Request[Q]) (*connect.Response[R], error), request *Q, human func(M)) error {
	resp, err := method(cmd.Context(), connect.NewRequest(request))
	if err != nil {
		return err
	}
	return a.print(M(resp.Msg), func() { human(resp.Msg) })
}

// printJSON writes a JSON document, indented or as YAML.
func (a *app) printJSON(doc []byte) error {
	var out bytes.Buffer
	if a.output == formatYAML {
		y, err := yamltext.FromJSON(doc)
		if err != nil {
			return err
		}
		out.Write(y)
	} else {
		if err := json.Indent(&out, doc, "", "  "); err != nil {
			return err
		}
		out.WriteByte('\n')
	}
	_, err := a.stdout.Write(out.Bytes())
	return err
}

// printItem writes one message of a stream: a line of JSON, or a YAML document.
func (a *app) printItem(m proto.Message) error {
	doc, err := pbjson.MarshalWhole(m)
	if err != nil {
		return err
	}
	if a.output == formatYAML {
		fmt.Fprintln(a.stdout, "---")
		return a.printJSON(doc)
	}
	_, err = a.stdout.Write(append(doc, '\n'))
	return err
}

// grid is a table for people, without borders and with an upper-case header.
type grid struct {
	header, optionalColumns []string
	rows                    [][]string
}

func newGrid(header ...string) *grid { return &grid{header: header} }

// optional names the columns that are left out, in this order, if the terminal is too narrow.
func (g *grid) optional(columns ...string) *grid {
	g.optionalColumns = columns
	return g
}

func (g *grid) add(cells ...string) { g.rows = append(g.rows, cells) }

// addIf adds a row unless its last cell is empty.
func (g *grid) addIf(cells ...string) {
	if cells[len(cells)-1] != "" {
		g.add(cells...)
	}
}

// printGrid prints the table. For an empty table it prints the text nothing, but on standard error, so that programs
// do not take the text for a row.
func (a *app) printGrid(g *grid, nothing string) {
	if len(g.rows) == 0 {
		fmt.Fprintln(a.stderr, nothing)
		return
	}
	a.printedRows = true
	fmt.Fprintln(a.stdout, g.text(a.width()))
}

// gap is the space between two columns. narrow is the smallest width to which a column is wrapped.
const (
	gap            = "   "
	minColumnWidth = 20
)

// text returns the table in lines of at most width characters; 0 means no limit. If the table is too wide, it
// first loses the optional columns. Then the text in its widest columns is wrapped.
func (g *grid) text(width int) string {
	w := table.NewWriter()
	style := table.StyleDefault
	style.Box.PaddingLeft, style.Box.PaddingRight = "", gap
	style.Options = table.OptionsNoBordersAndSeparators
	style.Format.Header = text.FormatDefault
	w.SetStyle(style)
	w.SuppressTrailingSpaces()
	if len(g.header) > 0 {
		w.AppendHeader(row(g.header))
		if width > 0 {
			w.SetColumnConfigs(g.fit(width))
		}
	}
	for _, cells := range g.rows {
		w.AppendRow(row(cells))
	}
	return w.Render()
}

func (g *grid) fit(width int) (configs []table.ColumnConfig) {
	widths, over := make([]int, len(g.header)), -len(gap)-width
	for _, cells := range slices.Concat([][]string{g.header}, g.rows) {
		for i, cell := range cells {
			widths[i] = max(widths[i], text.LongestLineLen(cell))
		}
	}
	for _, w := range widths {
		over += w + len(gap)
	}
	for _, name := range g.optionalColumns {
		if over <= 0 {
			return configs
		}
		i := slices.Index(g.header, name)
		configs = append(configs, table.ColumnConfig{Number: i + 1, Hidden: true})
		over -= widths[i] + len(gap)
		widths[i] = 0
	}
	for over > 0 && slices.Max(widths) > minColumnWidth {
		i := slices.Index(widths, slices.Max(widths))
		room := max(widths[i]-over, minColumnWidth)
		configs = append(configs, table.ColumnConfig{Number: i + 1, WidthMax: room, WidthMaxEnforcer: text.WrapSoft})
		over -= widths[i] - room
		widths[i] = room
	}
	return configs
}

func row(cells []string) table.Row {
	r := make(table.Row, len(cells))
	for i, c := range cells {
		r[i] = c
	}
	return r
}

// Functions that format the content of a cell.

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func number[T ~uint32 | ~uint64 | ~int](n T) string { return fmt.Sprint(n) }

// shortHash returns the first 6 bytes of a hash, which are enough to compare by eye.
func shortHash(h []byte) string {
	return orDash(hex.EncodeToString(h[:min(len(h), 6)]))
}

func (a *app) formatTime(ns int64) string {
	return time.Unix(0, ns).In(a.zone).Format("2006-01-02T15:04:05.000Z07:00")
}

// duration formats d with about three digits.
func duration(d time.Duration) string {
	for _, unit := range []time.Duration{time.Hour, time.Minute, time.Second, time.Millisecond, time.Microsecond} {
		if d >= unit {
			return d.Round(unit / 100).String()
		}
	}
	return d.String()
}

func labelList(labels map[string]string) string {
	parts := make([]string, 0, len(labels))
	for k, v := range labels {
		parts = append(parts, k+"="+v)
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}
