package output

import (
	"regexp"
	"strings"

	"github.com/jedib0t/go-pretty/v6/text"
)

const (
	// hangingIndent is how far the later lines of a text stand to the right of its first line.
	hangingIndent = 2
	// continuation ends each line of a command but the last.
	continuation = ` \`
	// remarkStart separates a command from a remark about it.
	remarkStart = "  ("
	// minWidth is the width of the narrowest terminal that is supported.
	minWidth = 20
)

var (
	// proseWord matches a word with the spaces before it. Text in backquotes counts as one word.
	proseWord = regexp.MustCompile("( *)((?:`[^`]*`|[^ ])+)")
	// wordPiece matches a part of a word up to a sign after which it may be broken.
	wordPiece = regexp.MustCompile(`[^,/]*[,/]|[^,/]+`)
	// character matches a colour code or one rune.
	character = regexp.MustCompile("\x1b\\[[0-9;]*m|.")
	columnGap = regexp.MustCompile(`[^ ]  +`)
)

// columns returns the width of a text on the screen.
func columns(s string) int { return text.StringWidthWithoutEscSequences(s) }

// folder breaks one line into lines of at most width columns. Only a URL, or a quoted word of a command, may be longer.
type folder struct {
	commands Commands
	width    int
	indent   int // of the later lines
	column   int // where the next text begins

	out      strings.Builder
	hasWords bool // the current line has more than its indent
}

// hangOf returns the indent for the later lines of a line. If the line has columns, they stay below the last one that leaves room.
func hangOf(line string, width int) int {
	indent := len(line) - len(strings.TrimLeft(line, " ")) + hangingIndent
	for _, gap := range columnGap.FindAllStringIndex(line, -1) {
		column := columns(line[:gap[1]])
		if column <= width/2 && !strings.HasPrefix(line[gap[1]:], "|") {
			indent = column
		}
	}
	return min(indent, width/2)
}

// fold returns the line with its breaks.
func (f *folder) fold(line string) string {
	if f.column+columns(line) <= f.width {
		return line
	}
	start := f.commands.find(line)
	if start < 0 {
		f.addProse(line)
		return f.out.String()
	}
	before := strings.TrimRight(line[:start], " ")
	if columns(strings.Trim(before, " $")) == 0 {
		f.add(line[:start])
	} else {
		f.addProse(before)
		f.breakLine()
	}
	command, remark, hasRemark := strings.Cut(line[start:], remarkStart)
	f.addCommand(command)
	if hasRemark {
		f.breakLine()
		f.addProse("(" + remark)
	}
	return f.out.String()
}

func (f *folder) add(s string) {
	f.out.WriteString(s)
	f.column += columns(s)
	f.hasWords = f.hasWords || strings.TrimSpace(s) != ""
}

func (f *folder) breakLine() { f.breakTo(f.indent) }

func (f *folder) breakTo(indent int) {
	f.out.WriteString("\n" + strings.Repeat(" ", indent))
	f.column, f.hasWords = indent, false
}

func (f *folder) fits(s string) bool { return f.column+columns(s) <= f.width }

func (f *folder) addProse(line string) {
	for _, match := range proseWord.FindAllStringSubmatch(line, -1) {
		f.addWord(match[1], match[2])
	}
	trailing := line[len(strings.TrimRight(line, " ")):] // a prompt ends with a space
	if f.fits(trailing) {
		f.add(trailing)
	}
}

func (f *folder) addWord(space, word string) {
	if f.fits(space + word) {
		f.add(space + word)
		return
	}
	isCommand := strings.Contains(word, " ")
	room := f.width - columns(word)
	switch {
	case !f.hasWords:
		f.add(space[:max(0, min(len(space), room))])
	case isCommand || room < 0:
		f.breakLine()
	default:
		f.breakTo(min(f.indent, room))
	}
	switch {
	case f.fits(word):
		f.add(word)
	case isCommand:
		f.addQuotedCommand(word)
	case strings.Contains(word, "://") && !strings.Contains(word, ","): // a broken link cannot be opened
		f.add(word)
	default:
		f.addLongWord(word)
	}
}

// addLongWord breaks a word after a comma or a slash if it can, and otherwise at the end of the line.
func (f *folder) addLongWord(word string) {
	for _, piece := range wordPiece.FindAllString(word, -1) {
		if f.hasWords && !f.fits(piece) {
			f.breakLine()
		}
		for _, c := range character.FindAllString(piece, -1) {
			if !f.fits(c) {
				f.breakLine()
			}
			f.add(c)
		}
	}
}
