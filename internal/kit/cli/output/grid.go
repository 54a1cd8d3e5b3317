package output

import (
	"fmt"
	"slices"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
)

// Grid is a table for people, without borders and with an upper-case header.
type Grid struct {
	header, optionalColumns []string
	Rows                    [][]string
}

// NewGrid returns an empty table.
func NewGrid(header ...string) *Grid { return &Grid{header: header} }

// Optional names the columns that are left out, in this order, if the terminal is too narrow.
func (g *Grid) Optional(columns ...string) *Grid {
	g.optionalColumns = columns
	return g
}

// Add adds a row.
func (g *Grid) Add(cells ...string) { g.Rows = append(g.Rows, cells) }

// AddIf adds a row unless its last cell is empty.
func (g *Grid) AddIf(cells ...string) {
	if cells[len(cells)-1] != "" {
		g.Add(cells...)
	}
}

// PrintGrid prints the table. For an empty table it prints the text nothing, but on standard error, so that programs
// do not take the text for a row.
func (p *Printer) PrintGrid(g *Grid, nothing string) {
	if len(g.Rows) == 0 {
		fmt.Fprintln(p.Stderr, nothing)
		return
	}
	p.printedRows = true
	fmt.Fprintln(p.Stdout, g.text(p.Width()))
}

// gap is the space between two columns. narrow is the smallest width to which a column is wrapped.
const (
	gap            = "   "
	minColumnWidth = 20
)

// text returns the table in lines of at most width characters; 0 means no limit. If the table is too wide, it
// first loses the optional columns. Then the text in its widest columns is wrapped.
func (g *Grid) text(width int) string {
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
	for _, cells := range g.Rows {
		w.AppendRow(row(cells))
	}
	return w.Render()
}

func (g *Grid) fit(width int) (configs []table.ColumnConfig) {
	widths, over := make([]int, len(g.header)), -len(gap)-width
	for _, cells := range slices.Concat([][]string{g.header}, g.Rows) {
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

// PrintedRows tells whether a table was printed that was not empty.
func (p *Printer) PrintedRows() bool { return p.printedRows }
