package output

import (
	"io"
	"os"

	"github.com/fatih/color"
	"golang.org/x/term"
)

// Palette has the colours of the output, by their meaning. With --no-color all print plain text.
type Palette struct {
	Good, Bad, Warn, Dim, Strong *color.Color
}

func newPalette(on bool) Palette {
	ink := func(attrs ...color.Attribute) *color.Color {
		c := color.New(attrs...)
		if on {
			c.EnableColor()
		} else {
			c.DisableColor()
		}
		return c
	}
	return Palette{
		Good:   ink(color.FgGreen),
		Bad:    ink(color.FgRed, color.Bold),
		Warn:   ink(color.FgYellow),
		Dim:    ink(color.Faint),
		Strong: ink(color.Bold),
	}
}

// ChooseColors turns colours on if standard output should have them.
func (p *Printer) ChooseColors() { p.Colors = newPalette(p.coloured(p.Stdout)) }

// coloured tells whether output to w should have colours. See https://no-color.org
func (p *Printer) coloured(w io.Writer) bool {
	turnedOff := p.NoColor || os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb"
	return !turnedOff && IsTerminal(w)
}

// IsTerminal tells whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Width returns how many characters a line of a table may have. It is 0, for no limit, with -o wide and if
// the output is no terminal.
func (p *Printer) Width() int {
	f, ok := p.Stdout.(*os.File)
	if p.Wide || !ok {
		return 0
	}
	return WidthOf(f)
}

// WidthOf returns the width of a terminal, or 0 if f is not a terminal.
func WidthOf(f *os.File) int {
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}
