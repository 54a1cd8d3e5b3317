package output

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/progress"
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
	fmt.Fprint(b.w, "\r", barText(done, total, b.What))
}

func barText(done, total int, what string) string {
	full := barCells * min(done, total) / total
	return fmt.Sprintf("%s%s %d/%d %s", strings.Repeat("█", full), strings.Repeat("░", barCells-full), done, total, what)
}

// Clear removes the bar, so that the next output begins on an empty line.
func (b *Bar) Clear() {
	if b.w != nil && !b.last.IsZero() {
		fmt.Fprint(b.w, "\r\x1b[K")
	}
}

// quietTime is how long work may take without a sign of it.
const quietTime = 2 * time.Second

// Busy shows on a terminal that some work is going on, for how long, and how far it is, until the caller calls done.
// The caller must print nothing meanwhile. Unlike the other methods, it is safe for concurrent use.
func (p *Printer) Busy(what string) (done func()) {
	if !IsTerminal(p.Stderr) || os.Getenv("TERM") == "dumb" || !p.busy.CompareAndSwap(false, true) {
		return func() {}
	}
	stop := make(chan struct{})
	var drawing sync.WaitGroup
	drawing.Go(func() { drawBusy(p.Stderr, what, stop) })
	return sync.OnceFunc(func() {
		close(stop)
		drawing.Wait()
		p.busy.Store(false)
	})
}

func drawBusy(w io.Writer, what string, stop <-chan struct{}) {
	began := time.Now()
	progress.Take() // it is of earlier work
	for wait := quietTime; ; wait = 5 * barPause {
		select {
		case <-time.After(wait):
		case <-stop:
			if wait != quietTime {
				fmt.Fprint(w, "\r\x1b[K")
			}
			return
		}
		text := what
		switch step := progress.Take(); {
		case step == nil:
		case step.Total > 0:
			text = barText(step.Done, step.Total, step.What)
		default:
			text = fmt.Sprintf("%d %s", step.Done, step.What)
		}
		fmt.Fprintf(w, "\r\x1b[K%s, %.0f s\r", text, time.Since(began).Seconds())
	}
}
