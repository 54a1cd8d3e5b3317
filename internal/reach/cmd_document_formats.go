package reach

import (
	"bufio"
	"encoding/csv"
	"fmt"
	"html"
	"io"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

const formatHTML, formatCSV = "html", "csv"

func (d document) write(out *output.Printer) error {
	if out.Format == formatCSV {
		return d.writeCSV(out.Data)
	}
	return d.writeHTML(out.Data)
}

// htmlHead lets the browser run no script and load nothing.
const htmlHead = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<style>
body { font: 14px/1.4 system-ui, sans-serif; margin: 2em; color: #1b1f24; background: #fff }
table { border-collapse: collapse }
th, td { border: 1px solid #c9ced4; padding: .3em .6em; text-align: left; vertical-align: top; unicode-bidi: isolate }
th { background: #eef0f3 }
tr { break-inside: avoid }
#head td { overflow-wrap: anywhere }
#violation td { background: #fdecea }
@page { size: landscape }
@media print { body { margin: 0; font-size: 9px } }
</style>
`

func (d document) writeHTML(to io.Writer) error {
	w := bufio.NewWriter(to)
	element := func(tag, text string) {
		fmt.Fprintf(w, "<%s>%s</%[1]s>", tag, html.EscapeString(human.Printable(text)))
	}
	row := func(tag string, cells []string) {
		fmt.Fprint(w, "<tr>")
		for _, cell := range cells {
			element(tag, cell)
		}
		fmt.Fprintln(w, "</tr>")
	}
	fmt.Fprint(w, htmlHead)
	element("title", d.title)
	element("h1", d.title)
	for _, s := range d.sections {
		fmt.Fprintln(w)
		element("h2", s.title)
		if len(s.rows) == 0 {
			element("p", s.empty)
			continue
		}
		if s.note != "" {
			element("p", s.note)
		}
		fmt.Fprintf(w, "\n<table id=%q>\n", s.name)
		if !slices.Equal(s.columns, []string{"name", "text"}) {
			fmt.Fprint(w, "<thead>")
			row("th", s.columns)
			fmt.Fprintln(w, "</thead>")
		}
		for _, cells := range s.rows {
			row("td", cells)
		}
		fmt.Fprint(w, "</table>")
	}
	fmt.Fprintln(w, "\n</html>")
	return w.Flush()
}

// writeCSV writes one table with the columns of all sections, so that a spreadsheet can filter it.
func (d document) writeCSV(to io.Writer) error {
	header := []string{"section"}
	for _, s := range d.sections {
		for _, column := range s.columns {
			if !slices.Contains(header, column) {
				header = append(header, column)
			}
		}
	}
	records := [][]string{header}
	for _, s := range d.sections {
		for _, cells := range s.rows {
			record := make([]string, len(header))
			record[0] = s.name
			for i, cell := range cells {
				record[slices.Index(header, s.columns[i])] = spreadsheetText(cell)
			}
			records = append(records, record)
		}
	}
	return csv.NewWriter(to).WriteAll(records)
}

// formulaStarts are the characters with which a spreadsheet begins a formula.
const formulaStarts = "=+-@\uff1d\uff0b\uff0d\uff20"

// spreadsheetText puts an apostrophe before whatever a spreadsheet could take for a formula. In some locales it also ends a cell
// at a semicolon.
func spreadsheetText(cell string) string {
	parts := strings.Split(human.Printable(cell), ";")
	for i, part := range parts {
		if strings.IndexAny(strings.TrimLeft(part, ` "`), formulaStarts) == 0 {
			parts[i] = "'" + part
		}
	}
	return strings.Join(parts, ";")
}
