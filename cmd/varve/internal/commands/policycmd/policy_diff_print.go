package policycmd

import (
	"fmt"
	"math"
	"strings"

	"github.com/varve-net/varve/cmd/varve/internal/human"
	"github.com/varve-net/varve/cmd/varve/internal/output"
)

// Limits of a report for people.
const (
	diffRows  = 25 // of one table
	diffNames = 5  // of one list
	// maxComment is below GitHub's limit for a comment, 65,536 characters. A job may add some text of its own.
	maxComment = 60_000
	maxCell    = 600
)

func printDiff(out *output.Printer, r *diffReport) error {
	for _, w := range human.FirstOf(r.warnings(), "more warnings; -o json lists them") {
		out.Warn(human.Printable(w))
	}
	switch out.Format {
	case output.Table:
		showDiffTables(out, r)
		return nil
	case formatMarkdown:
		text := diffMarkdown(out, r, 2*diffRows)
		for rows := diffRows; len(text) > maxComment && rows > 0; rows /= 2 {
			text = diffMarkdown(out, r, rows)
		}
		_, err := fmt.Fprint(out.Stdout, text)
		return err
	}
	doc, err := r.json()
	if err != nil {
		return err
	}
	return out.PrintJSON(doc)
}

func showDiffTables(out *output.Printer, r *diffReport) {
	rows, names := diffRows, diffNames
	if out.Wide {
		rows, names = math.MaxInt, math.MaxInt
	}
	sections := diffSections(out, r, rows, names)
	if len(sections) == 0 {
		fmt.Fprintf(out.Stdout, "%s\n\n", r.headline())
	}
	for _, s := range sections {
		fmt.Fprintln(out.Stdout, out.Colors.Strong.Sprint(s.title+":"))
		g := output.NewGrid(s.header...)
		for _, row := range s.rows {
			for i := range row {
				row[i] = human.Printable(row[i])
			}
			g.Add(row...)
		}
		out.PrintGrid(g, "")
		if s.more != "" {
			fmt.Fprintln(out.Stdout, human.Printable(s.more))
		}
		fmt.Fprintln(out.Stdout)
	}
	for _, line := range diffFooter(out, r, names) {
		fmt.Fprintln(out.Stdout, human.Printable(line))
	}
}

func diffMarkdown(out *output.Printer, r *diffReport, rows int) string {
	var b strings.Builder
	b.WriteString("### Network policy\n\n")
	if r.replay.GetCoverage().GetIncomplete() {
		b.WriteString("**Incomplete:** the flows of some nodes are missing.\n\n")
	}
	sections := diffSections(out, r, rows, diffNames)
	if len(sections) == 0 {
		b.WriteString(r.headline() + "\n\n")
	}
	for _, s := range sections {
		fmt.Fprintf(&b, "#### %s\n\n| %s |\n|%s\n", s.title, strings.ToLower(strings.Join(s.header, " | ")), strings.Repeat("---|", len(s.header)))
		for _, row := range s.rows {
			for _, cell := range row {
				b.WriteString("| " + strings.ReplaceAll(codeSpan(cell), "|", `\|`) + " ")
			}
			b.WriteString("|\n")
		}
		if s.more != "" {
			b.WriteString("\n" + codeSpan(s.more) + "\n")
		}
		b.WriteString("\n")
	}
	for _, w := range human.FirstOf(r.warnings(), "more warnings") {
		b.WriteString("- **Warning:** " + codeSpan(w) + "\n")
	}
	for _, line := range diffFooter(out, r, diffNames) {
		b.WriteString("- " + codeSpan(line) + "\n")
	}
	return b.String()
}

// codeSpan returns Markdown in which a text is only text: no markup, link or mention of a user. It cuts a long text.
func codeSpan(text string) string {
	if text = human.Printable(text); len(text) > maxCell {
		text = strings.ToValidUTF8(text[:maxCell], "") + "..."
	}
	// A backslash before a pipe would undo the escape that the pipe needs in a table.
	return "`" + strings.NewReplacer("`", "'", `\|`, `\ |`).Replace(text) + "`"
}
