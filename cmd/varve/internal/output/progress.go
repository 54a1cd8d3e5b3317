package output

import (
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	barCells = 30
	// barPause is the shortest time between two updates of the bar.
	barPause = 100 * time.Millisecond
)

// Bar draws a progress bar on standard error, if that is a terminal. It is not safe for concurrent use.
type Bar struct {
	w    io.Writer // nil if standard error is no terminal
	What string
	now  func() time.Time
	last time.Time
}

// NewBar returns a progress bar. what names the things that it counts.
func (p *Printer) NewBar(what string) *Bar {
	b := &Bar{What: what, now: p.Now}
	if IsTerminal(p.Stderr) {
		b.w = p.Stderr
	}
	return b
}

// Set draws the bar.
func (b *Bar) Set(done, total int) {
	if b.w == nil || total == 0 || b.now().Sub(b.last) < barPause {
		return
	}
	b.last = b.now()
	full := barCells * done / total
	fmt.Fprintf(b.w, "\r%s%s %d/%d %s", strings.Repeat("█", full), strings.Repeat("░", barCells-full), done, total, b.What)
}

// Clear removes the bar, so that the next output begins on an empty line.
func (b *Bar) Clear() {
	if b.w != nil && !b.last.IsZero() {
		fmt.Fprint(b.w, "\r\x1b[K")
	}
}
