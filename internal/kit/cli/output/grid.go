package output

import (
	"fmt"
	"strings"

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
	fmt.Fprintln(p.Stdout, p.gridText(g))
}

func (p *Printer) gridText(g *Grid) string {
	if p.Wide {
		g.optionalColumns = nil
	}
	return g.text(WidthOf(p.Stdout), p.Commands)
}

// gap is the space between two columns.
const gap = "   "

// text returns the table in lines of at most width characters; 0 means no limit. If its columns cannot be made narrow
// enough, it returns a block for each row.
func (g *Grid) text(width int, commands Commands) string {
	for _, cells := range g.Rows {
		for i, cell := range cells {
			cells[i] = commands.Rename(cell)
		}
	}
	if width == 0 {
		return g.render(nil)
	}
	configs, fits := g.fit(width, commands)
	if !fits && len(g.header) > 0 {
		return g.records(width, commands)
	}
	return g.render(configs)
}

func (g *Grid) render(configs []table.ColumnConfig) string {
	w := table.NewWriter()
	style := table.StyleDefault
	style.Box.PaddingLeft, style.Box.PaddingRight = "", gap
	style.Options = table.OptionsNoBordersAndSeparators
	style.Format.Header = text.FormatDefault
	w.SetStyle(style)
	w.SuppressTrailingSpaces()
	w.SetColumnConfigs(configs)
	if len(g.header) > 0 {
		w.AppendHeader(row(g.header))
	}
	for _, cells := range g.Rows {
		w.AppendRow(row(cells))
	}
	return w.Render()
}

// Height returns the number of lines that PrintGrid prints for a table.
func (p *Printer) Height(g *Grid) int { return strings.Count(p.gridText(g), "\n") + 1 }

func row(cells []string) table.Row {
	r := make(table.Row, len(cells))
	for i, c := range cells {
		r[i] = c
	}
	return r
}

// PrintedRows tells whether a table was printed that was not empty.
func (p *Printer) PrintedRows() bool { return p.printedRows }
