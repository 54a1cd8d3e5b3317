package finding

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// The size of the short answer about a connection.
const (
	MaxColumns = 120
	MaxLines   = 12 // of sentences; a block may have as many again
	// Indent stands before each line of a diff.
	Indent = "    "
	// maxWrapped limits the lines of one finding.
	maxWrapped = 4
	// maxGaps limits the gaps that a report prints.
	maxGaps = 10
)

// Layout says how a report is printed.
type Layout struct {
	Clock Clock
	// Wide asks for all findings, with their blocks.
	Wide bool
	// Wraps says that the caller breaks long lines, as for a terminal. The short answer is otherwise broken at MaxColumns.
	Wraps bool
}

// Line is a line of a report.
type Line struct {
	Text    string
	Part    Part
	InBlock bool
}

// paragraph has the lines of one finding.
type paragraph struct {
	ranked
	lines []string
}

// Lines is the one renderer. A report with a headline is the answer about a connection, and is kept short: it has MaxLines at
// most, and one block.
func (r Report) Lines(l Layout) (out []Line) {
	all := r.paragraphs(l)
	cut := false
	if len(all) > 0 && all[0].part == Headline && !l.Wide {
		all, cut = shorten(all, l)
	}
	for _, p := range all {
		for _, text := range p.lines {
			out = append(out, Line{Text: text, Part: p.part})
		}
		for _, text := range blockLines(p.statement, l.Wide) {
			out = append(out, Line{Text: text, Part: p.part, InBlock: true})
		}
	}
	if cut {
		out = append(out, Line{Text: "There is more to say: see -o wide.", Part: Caveat})
	}
	return out
}

func (r Report) paragraphs(l Layout) (all []paragraph) {
	gaps, more := 0, 0
	for _, f := range rank(r.All(), l.Clock) {
		g, isGap := f.Finding.(Gap)
		if isGap && Has(r.Gaps, g.Kind) {
			f.text = incomplete(f.text)
		}
		if isGap {
			gaps++
		}
		switch {
		case isGap && gaps > maxGaps && !l.Wide:
			more++
		case f.brief || l.Wide:
			all = append(all, paragraph{f, []string{Printable(f.text)}})
		}
	}
	if more > 0 {
		rest := fmt.Sprintf("and %d more gaps; -o wide lists them", more)
		all = append(all, paragraph{ranked{statement: statement{part: Caveat, text: rest}}, []string{rest}})
	}
	return all
}

// commonWords begin sentences, and are no names.
var commonWords = []string{"A", "Flows", "It", "No", "Node", "Something", "The", "These"}

// incomplete marks the sentence of a gap. Without the full stop, a time at the end can be copied.
func incomplete(sentence string) string {
	first, rest, _ := strings.Cut(strings.TrimSuffix(sentence, "."), " ")
	if slices.Contains(commonWords, first) {
		first = strings.ToLower(first)
	}
	return "INCOMPLETE: " + first + " " + rest
}

// shorten drops findings until the rest fits into MaxLines of MaxColumns. It keeps the block of the remedy, or else one diff.
func shorten(all []paragraph, l Layout) (_ []paragraph, cut bool) {
	for i := range all {
		all[i].statement = fitting(all[i].ranked)
		all[i].lines = wrap(all[i].statement)
	}
	for total := linesIn(all); total > MaxLines || (total == MaxLines && cut); total = linesIn(all) {
		worst := leastNeeded(all)
		all, cut = slices.Delete(all, worst, worst+1), true
	}
	withBlock := -1
	for i, p := range all {
		if p.block != "" && (withBlock < 0 || p.part == Remedy) {
			withBlock = i
		}
	}
	for i, p := range all {
		if i != withBlock {
			all[i].block = ""
		}
		if l.Wraps && p.part != Remedy {
			all[i].lines = []string{clip(Printable(p.text), maxWrapped*MaxColumns)}
		}
	}
	return all, cut
}

func linesIn(all []paragraph, parts ...Part) (n int) {
	for _, p := range all {
		if parts == nil || slices.Contains(parts, p.part) {
			n += len(p.lines)
		}
	}
	return n
}

// leastNeeded returns the last paragraph of the longest part. It spares gaps and the first of each part as long as it can.
func leastNeeded(all []paragraph) (worst int) {
	worstCost := -1
	for i, p := range all[1:] {
		cost := linesIn(all, p.part)
		switch {
		case p.weight == kept, p.part == Remedy:
			cost = 0
		case p.part == Caveat:
			cost += 2 * MaxLines
		case all[i].part == p.part, p.part == Trial:
			cost += MaxLines
		}
		if cost >= worstCost {
			worst, worstCost = i+1, cost
		}
	}
	return worst
}

// effectsGap stands between a command and its side effects.
const effectsGap = "    "

// fitting replaces a remedy that is too long by a pointer to it. A part of a command is of no use.
func fitting(r ranked) statement {
	remedy, ok := r.Finding.(interface{ pointer() statement })
	command, _, _ := strings.Cut(r.text, effectsGap)
	lines := strings.Split(r.block+"\n"+command+"...", "\n") // its side effects may be cut
	fits := len(lines) <= MaxLines+1 && !slices.ContainsFunc(lines, isTooLong)
	if !ok || fits {
		return r.statement
	}
	return remedy.pointer()
}

func isTooLong(line string) bool { return utf8.RuneCountInString(line) > MaxColumns }

// wrap breaks a sentence at spaces. The side effects of a command get a line of their own instead, unless a block follows.
func wrap(s statement) (lines []string) {
	rest := Printable(s.text)
	if command, effects, found := strings.Cut(rest, effectsGap); found && s.part == Remedy && isTooLong(rest) {
		if s.block != "" {
			return []string{clip(rest, MaxColumns)}
		}
		return []string{command, clip("       "+effects, MaxColumns)}
	}
	for isTooLong(rest) && len(lines) < maxWrapped-1 {
		head := string([]rune(rest)[:MaxColumns+1])
		end := strings.LastIndex(head, " ")
		if sentenceEnd := strings.LastIndex(head, ". "); sentenceEnd > MaxColumns/2 {
			end = sentenceEnd + 1
		}
		if end < MaxColumns/2 {
			end = len(string([]rune(rest)[:MaxColumns]))
		}
		lines = append(lines, strings.TrimRight(rest[:end], " "))
		rest = "  " + strings.TrimLeft(rest[end:], " ")
	}
	return append(lines, clip(rest, MaxColumns))
}

func clip(line string, columns int) string {
	if utf8.RuneCountInString(line) <= columns {
		return line
	}
	return string([]rune(line)[:columns-len("...")]) + "..."
}

// blockLines returns a remedy as it is, so that it can be pasted. It indents another block, and shortens it unless whole is set.
func blockLines(s statement, whole bool) []string {
	if s.block == "" {
		return nil
	}
	lines := strings.Split(s.block, "\n")
	if s.part == Remedy {
		return lines
	}
	if len(lines) > MaxLines && !whole {
		lines = append(lines[:MaxLines-1], "... see -o wide")
	}
	for i, line := range lines {
		lines[i] = Indent + Printable(line)
		if !whole {
			lines[i] = clip(lines[i], MaxColumns)
		}
	}
	return lines
}
