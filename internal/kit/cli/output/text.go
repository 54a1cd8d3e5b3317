package output

import (
	"bytes"
	"io"
	"regexp"
	"strings"
	"sync"
)

// manifestStart matches the first line of a YAML document, or of the comment above it.
var manifestStart = regexp.MustCompile(`^(?:---$|apiVersion: |# )`)

// textWriter writes text for people. It renames commands, and breaks lines at the width of a terminal. It holds nothing
// back, so that prompts and streams appear at once. It is safe for concurrent use.
//
// Within one write, it does not change a here-document, nor what follows the start of a manifest.
type textWriter struct {
	out        *Printer
	to         io.Writer
	isTerminal bool
	isStdout   bool

	mu       sync.Mutex
	column   int // of the cursor
	isBinary bool
}

func newTextWriter(out *Printer, to io.Writer, isStdout bool) *textWriter {
	return &textWriter{out: out, to: to, isTerminal: IsTerminal(to), isStdout: isStdout}
}

func (w *textWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isTerminal && w.out.Commands.Program == "" {
		return w.to.Write(p)
	}
	w.isBinary = w.isBinary || bytes.IndexByte(p, 0) >= 0
	if w.isBinary || w.getsData() {
		return w.to.Write(p)
	}
	if _, err := io.WriteString(w.to, w.convert(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// getsData tells whether the command writes something for programs to this stream.
func (w *textWriter) getsData() bool { return w.isStdout && (w.out.Format != Table || w.out.OnlyData) }

// width returns 0 if lines may have any length.
func (w *textWriter) width() int {
	if !w.isTerminal {
		return 0
	}
	return WidthOf(w.to)
}

func (w *textWriter) convert(text string) string {
	var out strings.Builder
	width := w.width()
	inManifest, endOfInput := false, ""
	for whole := range strings.Lines(text) {
		line, ends := strings.CutSuffix(whole, "\n")
		inManifest = inManifest || (endOfInput == "" && manifestStart.MatchString(line))
		switch {
		case inManifest:
		case endOfInput == "":
			if match := hereDocument.FindStringSubmatch(line); match != nil {
				endOfInput = match[1]
			}
			line = w.fold(w.out.Commands.Rename(line), width)
		case line == endOfInput:
			endOfInput = ""
		}
		if ends {
			line += "\n"
		}
		out.WriteString(line)
		w.moveCursor(line)
	}
	return out.String()
}

func (w *textWriter) fold(line string, width int) string {
	if width == 0 || strings.Contains(line, "\r") {
		return line
	}
	f := folder{commands: w.out.Commands, width: width, indent: hangOf(line, width), column: w.column, hasWords: w.column > 0}
	return f.fold(line)
}

func (w *textWriter) moveCursor(written string) {
	start := strings.LastIndexAny(written, "\r\n")
	if start >= 0 {
		w.column = 0
	}
	w.column += columns(written[start+1:])
}
