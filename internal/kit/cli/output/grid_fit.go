package output

import (
	"slices"
	"strings"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
)

// minColumnWidth is the smallest width to which a column is wrapped.
const minColumnWidth = 20

// fit leaves out optional columns, and then wraps the widest ones, until the table has at most width characters. It returns
// false if that is not enough.
func (g *Grid) fit(width int, commands Commands) (configs []table.ColumnConfig, fits bool) {
	widths, over := g.columnWidths(), -len(gap)-width
	for _, w := range widths {
		over += w + len(gap)
	}
	for _, name := range g.optionalColumns {
		if over <= 0 {
			break
		}
		i := slices.Index(g.header, name)
		configs = append(configs, table.ColumnConfig{Number: i + 1, Hidden: true})
		over -= widths[i] + len(gap)
		widths[i] = 0
	}
	for over > 0 && slices.Max(widths) > minColumnWidth {
		i := slices.Index(widths, slices.Max(widths))
		room := max(widths[i]-over, minColumnWidth)
		configs = append(configs, table.ColumnConfig{Number: i + 1, WidthMax: room, WidthMaxEnforcer: commands.wrapCell})
		over -= widths[i] - room
		widths[i] = room
	}
	return configs, over <= 0
}

func (g *Grid) columnWidths() (widths []int) {
	for _, cells := range slices.Concat([][]string{g.header}, g.Rows) {
		for i, cell := range cells {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], text.LongestLineLen(cell))
		}
	}
	return widths
}

// wrapCell breaks the lines of a cell. A colour ends with each line, so that it does not reach the next cell.
func (c Commands) wrapCell(cell string, width int) string {
	var lines []string
	var colours text.EscSeqParser
	for line := range strings.SplitSeq(cell, "\n") {
		f := folder{commands: c, width: width}
		for part := range strings.SplitSeq(f.fold(line), "\n") {
			part = colours.Sequence() + part
			colours.ParseString(part)
			if colours.IsOpen() {
				part += text.EscapeReset
			}
			lines = append(lines, part)
		}
	}
	return strings.Join(lines, "\n")
}

// records returns each row as a block, with a line for each cell.
func (g *Grid) records(width int, commands Commands) string {
	var blocks []string
	for _, cells := range g.Rows {
		block := NewGrid()
		for i, cell := range cells {
			if i < len(g.header) {
				block.AddIf(g.header[i], cell)
			} else {
				block.AddIf("", cell)
			}
		}
		if len(block.Rows) > 0 {
			configs, _ := block.fit(width, commands) // the printer breaks what is still too long
			blocks = append(blocks, block.render(configs))
		}
	}
	return strings.Join(blocks, "\n\n")
}
