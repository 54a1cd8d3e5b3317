package policycmd

import (
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/verdict/finding"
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
	warnings := r.change.Warnings
	if !out.Wide {
		warnings = human.FirstOf(warnings, "more warnings; -o wide lists all")
	}
	for _, w := range warnings {
		out.Warn(human.Printable(w))
	}
	switch out.Format {
	case output.Table:
		showDiffTables(out, r)
		return nil
	case formatMarkdown:
		// What opens gets the room first.
		limits := diffLimits{rows: 2 * diffRows, openingRows: 8 * diffRows, names: diffNames}
		text := diffMarkdown(out, r, limits)
		for ; len(text) > maxComment-r.reserved && limits.openingRows > 0; text = diffMarkdown(out, r, limits) {
			if limits.rows > diffNames || limits.rows >= limits.openingRows {
				limits.rows /= 2
			} else {
				limits.openingRows /= 2
			}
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
	limits := diffLimits{diffRows, diffRows, diffNames}
	if out.Wide {
		limits = diffLimits{math.MaxInt, math.MaxInt, math.MaxInt}
	}
	sections := diffSections(out, r, limits)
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
	for _, line := range diffFooter(out, r, limits.names) {
		fmt.Fprintln(out.Stdout, human.Printable(line))
	}
}

func diffMarkdown(out *output.Printer, r *diffReport, limits diffLimits) string {
	var b markdown
	hidesOpening := false
	sections := diffSections(out, r, limits)
	if len(sections) == 0 {
		b.WriteString(r.headline() + "\n\n")
	}
	for _, s := range sections {
		before := b.cuts
		fmt.Fprintf(&b, "#### %s\n\n| %s |\n|%s\n",
			s.title, strings.ToLower(strings.Join(s.header, " | ")), strings.Repeat("---|", len(s.header)))
		for _, row := range s.rows {
			for _, cell := range row {
				b.WriteString("| " + strings.ReplaceAll(b.codeSpan(cell), "|", `\|`) + " ")
			}
			b.WriteString("|\n")
		}
		if s.more != "" {
			b.WriteString("\n" + b.codeSpan(s.more) + "\n")
		}
		b.WriteString("\n")
		hidesOpening = hidesOpening || (s.opens && b.cuts > before)
	}
	for _, w := range human.FirstOf(r.change.Warnings, "more warnings") {
		b.WriteString("- **Warning:** " + b.codeSpan(w) + "\n")
	}
	for _, line := range diffFooter(out, r, limits.names) {
		b.WriteString("- " + b.codeSpan(line) + "\n")
	}
	const remedy = "To see all, run the same command with `-o wide` in place of `-o markdown`."
	head := "### Network policy\n\n"
	if finding.Has(r.flows.Gaps, finding.NodeSilent, finding.FlowsGone) {
		head += "**Incomplete:** the flows of some nodes are missing.\n\n"
	}
	switch {
	case hidesOpening:
		head += "**This comment does not show all that opens.** " + remedy + "\n\n"
	case b.cuts > 0:
		b.WriteString("- This comment is shortened. " + remedy + "\n")
	}
	return head + b.String()
}

// markdown is a text that counts the places where it leaves something out.
type markdown struct {
	strings.Builder
	cuts int
}

// shortened matches the end of a list or a table that leaves something out.
var shortened = regexp.MustCompile(`\band \d+ more\b`)

// codeSpan returns Markdown in which a text is only text: no markup, link or mention of a user. It cuts the middle out of
// a long text, since the end may have the world, or say how many more there are.
func (b *markdown) codeSpan(text string) string {
	text = human.Printable(text)
	if len(text) > maxCell || shortened.MatchString(text) {
		b.cuts++
	}
	if len(text) > maxCell {
		text = strings.ToValidUTF8(text[:maxCell*2/3]+" [shortened] "+text[len(text)-maxCell/3:], "")
	}
	// A backslash before a pipe would undo the escape that the pipe needs in a table.
	return "`" + strings.NewReplacer("`", "'", `\|`, `\ |`).Replace(text) + "`"
}
