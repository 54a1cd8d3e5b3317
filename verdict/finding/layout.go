package finding

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The size of the short answer.
const (
	MaxColumns = 120
	MaxLines   = 12 // of sentences; a block may have as many again
	// Indent stands before each line of a diff.
	Indent = "    "
	// maxWrapped limits the lines of one finding.
	maxWrapped = 4
)

// Line is a line of the short answer.
type Line struct {
	Text    string
	Part    Part
	InBlock bool
}

// paragraph has the lines of one finding.
type paragraph struct {
	*Finding
	lines []string
}

// Lines lays out the short answer of some ranked findings. It has one block at most: that of the remedy, or else a diff.
func Lines(ranked []*Finding, clock Clock) (out []Line) {
	var all []paragraph
	for _, f := range Brief(ranked) {
		f = fitting(f)
		all = append(all, paragraph{f, wrap(f, clock)})
	}
	all, cut := shorten(all)
	var withBlock *Finding
	for _, p := range all {
		if p.Block != "" && (withBlock == nil || PartOf(p.Finding) == Remedy) {
			withBlock = p.Finding
		}
	}
	for _, p := range all {
		part := PartOf(p.Finding)
		for _, text := range p.lines {
			out = append(out, Line{Text: text, Part: part})
		}
		if p.Finding == withBlock {
			for _, text := range blockLines(p.Finding) {
				out = append(out, Line{Text: text, Part: part, InBlock: true})
			}
		}
	}
	if cut {
		out = append(out, Line{Text: "There is more to say: see -o wide.", Part: Caveat})
	}
	return out
}

// fitting replaces a remedy that is too long by a pointer to it. A part of a command is of no use.
func fitting(f *Finding) *Finding {
	lines := strings.Split(f.Block+"\nUndo:  "+f.Command+"...", "\n") // its side effects may be cut
	fits := len(lines) <= MaxLines+1 && !slices.ContainsFunc(lines, isTooLong)
	switch {
	case fits:
	case f.Kind == Allow:
		return &Finding{Kind: AllowElsewhere, Reason: f.Reason, Because: f.Because}
	case f.Kind == Undo, f.Kind == UndoMany:
		return &Finding{Kind: UndoElsewhere, Because: f.Because}
	}
	return f
}

func isTooLong(line string) bool { return utf8.RuneCountInString(line) > MaxColumns }

// shorten drops findings until the rest fits. It takes the last one of the longest part, and spares doubts and the first of
// each part as long as it can.
func shorten(all []paragraph) (_ []paragraph, cut bool) {
	for {
		total, ofPart := 0, map[Part]int{}
		for _, p := range all {
			total += len(p.lines)
			ofPart[PartOf(p.Finding)] += len(p.lines)
		}
		if total < MaxLines || (total == MaxLines && !cut) {
			return all, cut
		}
		worst, worstCost := 0, -1
		for i, p := range all[1:] {
			part := PartOf(p.Finding)
			cost := ofPart[part]
			follows := PartOf(all[i].Finding) == part
			switch {
			case kinds[p.Kind].weight >= kept, part == Remedy:
				cost = 0
			case part == Caveat:
				cost += 2 * MaxLines
			case follows, part == Trial:
				cost += MaxLines
			}
			if cost >= worstCost {
				worst, worstCost = i+1, cost
			}
		}
		all, cut = slices.Delete(all, worst, worst+1), true
	}
}

// wrap breaks the sentence of a finding at spaces. The side effects of a command get a line of their own instead.
func wrap(f *Finding, clock Clock) (lines []string) {
	rest := Printable(sentence(f, clock))
	if command, effects, found := strings.Cut(rest, "    "); found && f.Kind == Undo && isTooLong(rest) {
		return []string{command, clip("       " + effects)}
	}
	for isTooLong(rest) && len(lines) < maxWrapped-1 && f.Kind != Allow {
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
	return append(lines, clip(rest))
}

func clip(line string) string {
	if !isTooLong(line) {
		return line
	}
	return string([]rune(line)[:MaxColumns-len("...")]) + "..."
}

// Printable replaces control characters by spaces, so that users' text cannot move the cursor.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}

// blockLines returns a remedy as it is, so that it can be pasted. It indents and shortens a diff.
func blockLines(f *Finding) []string {
	lines := strings.Split(f.Block, "\n")
	if PartOf(f) == Remedy {
		return lines
	}
	if len(lines) > MaxLines {
		lines = append(lines[:MaxLines-1], "... see -o wide")
	}
	for i, line := range lines {
		lines[i] = clip(Indent + Printable(line))
	}
	return lines
}
