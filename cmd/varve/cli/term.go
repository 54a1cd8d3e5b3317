package cli

import (
	"cmp"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/fatih/color"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
)

// palette has the colours of the output, by their meaning. With --no-color all print plain text.
type palette struct {
	good, bad, warn, dim, strong *color.Color
}

func newPalette(on bool) palette {
	ink := func(attrs ...color.Attribute) *color.Color {
		c := color.New(attrs...)
		if on {
			c.EnableColor()
		} else {
			c.DisableColor()
		}
		return c
	}
	return palette{
		good:   ink(color.FgGreen),
		bad:    ink(color.FgRed, color.Bold),
		warn:   ink(color.FgYellow),
		dim:    ink(color.Faint),
		strong: ink(color.Bold),
	}
}

// coloured tells whether output to w should have colours. See https://no-color.org
func (a *app) coloured(w io.Writer) bool {
	return !a.noColor && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && isTerminal(w)
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// width returns how many characters a line of a table may have. It is 0, for no limit, with -o wide and if
// the output is no terminal.
func (a *app) width() int {
	f, ok := a.stdout.(*os.File)
	if a.wide || !ok {
		return 0
	}
	return widthOf(f)
}

// widthOf returns the width of a terminal, or 0 if f is not a terminal.
func widthOf(f *os.File) int {
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// registerHelpFuncs adds two functions for cobra's help templates, which break lines at the terminal's width: fit prints
// flags, fill prints paragraphs. They are added only once, since cobra keeps them for the whole process.
var registerHelpFuncs = sync.OnceFunc(func() {
	cobra.AddTemplateFunc("fit", func(f *pflag.FlagSet) string {
		return strings.TrimRight(f.FlagUsagesWrapped(widthOf(os.Stdout)), "\n")
	})
	cobra.AddTemplateFunc("fill", func(text string) string {
		return wrapText(text, min(cmp.Or(widthOf(os.Stdout), 80), 100))
	})
})

// wrapText breaks paragraphs into lines of at most width characters. It does not change lines that begin with a
// space.
func wrapText(text string, width int) string {
	var out strings.Builder
	column := 0
	for line := range strings.Lines(strings.TrimSpace(text)) {
		if strings.TrimSpace(line) == "" || line[0] == ' ' {
			if column > 0 {
				out.WriteByte('\n')
			}
			out.WriteString(line)
			column = 0
			continue
		}
		for _, word := range strings.Fields(line) {
			switch {
			case column > 0 && column+1+len(word) > width:
				out.WriteByte('\n')
				column = 0
			case column > 0:
				out.WriteByte(' ')
				column++
			}
			out.WriteString(word)
			column += len(word)
		}
	}
	return out.String()
}
