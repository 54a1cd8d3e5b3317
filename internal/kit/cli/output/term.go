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

// fileOf returns the file that w writes to, if there is one.
func fileOf(w io.Writer) (*os.File, bool) {
	if text, ok := w.(*textWriter); ok {
		w = text.to
	}
	f, ok := w.(*os.File)
	return f, ok
}

// IsTerminal tells whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := fileOf(w)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Width returns the width for which a command may leave out details. It is 0, for all details, with -o wide and if
// the output is no terminal.
func (p *Printer) Width() int {
	if p.Wide {
		return 0
	}
	return WidthOf(p.Stdout)
}

// WidthOf returns the width of a terminal, or 0 if w is not a terminal or has no size.
func WidthOf(w io.Writer) int {
	f, ok := fileOf(w)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil || width == 0 {
		return 0
	}
	return max(width, minWidth)
}
