package output

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	pretty "github.com/jedib0t/go-pretty/v6/progress"

	"github.com/varve-net/varve/internal/x/progress"
)

const (
	barCells = 30
	// barPause is the time between two updates of the bar.
	barPause = 100 * time.Millisecond
	// quietTime is how long work may take without a sign of it.
	quietTime = 2 * time.Second
)

// Bar shows a progress bar on standard error, if that is a terminal. The caller must call Clear before it prints
// anything. It is not safe for concurrent use.
type Bar struct {
	What string // names the things that the bar counts

	w       io.Writer // nil if standard error cannot show a bar
	writer  pretty.Writer
	tracker *pretty.Tracker // nil while no bar is shown
	drawing sync.WaitGroup
}

// NewBar returns a progress bar. It appears after the first call of Set.
func (p *Printer) NewBar(what string) *Bar {
	b := &Bar{What: what}
	if p.showsProgress() {
		b.w = p.Log
	}
	return b
}

func (p *Printer) showsProgress() bool { return IsTerminal(p.Stderr) && os.Getenv("TERM") != "dumb" }

// Set says how far the work is. It does nothing while total is 0.
func (b *Bar) Set(done, total int) {
	if b.w != nil && total > 0 {
		b.show(done, total, fmt.Sprintf("%d/%d %s", done, total, b.What))
	}
}

// show draws the bar with a text. If total is 0, the bar only moves back and forth.
func (b *Bar) show(done, total int, text string) {
	if b.tracker == nil {
		b.tracker = &pretty.Tracker{AutoStopDisabled: true, RemoveOnCompletion: true}
		b.writer = newBarWriter(b.w)
		b.writer.AppendTracker(b.tracker)
		b.drawing.Go(b.writer.Render)
	}
	b.tracker.UpdateMessage(text)
	b.tracker.UpdateTotal(int64(total))
	b.tracker.SetValue(int64(min(done, total)))
}

func newBarWriter(w io.Writer) pretty.Writer {
	writer := pretty.NewWriter()
	writer.SetOutputWriter(w)
	writer.SetUpdateFrequency(barPause)
	writer.SetTrackerLength(barCells)
	writer.SetTerminalWidth(WidthOf(w))
	writer.SetAutoStop(true) // Stop has no effect before Render has begun
	writer.SetStyle(pretty.StyleBlocks)
	writer.Style().Visibility = pretty.StyleVisibility{Tracker: true}
	writer.Style().Options.Separator = " "
	return writer
}

// Clear removes the bar, so that the next output begins on an empty line.
func (b *Bar) Clear() {
	if b.tracker == nil {
		return
	}
	b.tracker.MarkAsDone()
	b.writer.Stop()
	b.drawing.Wait()
	b.tracker = nil
}

// Busy shows on a terminal that some work is going on, for how long, and how far it is, until the caller calls done.
// The caller must print nothing meanwhile. Unlike the other methods, it is safe for concurrent use.
func (p *Printer) Busy(what string) (done func()) {
	if !p.showsProgress() || !p.busy.CompareAndSwap(false, true) {
		return func() {}
	}
	stop := make(chan struct{})
	var drawing sync.WaitGroup
	drawing.Go(func() { drawBusy(p.Log, what, stop) })
	return sync.OnceFunc(func() {
		close(stop)
		drawing.Wait()
		p.busy.Store(false)
	})
}

// drawBusy shows the reports of package progress, from quietTime on and until stop is closed.
func drawBusy(w io.Writer, what string, stop <-chan struct{}) {
	began := time.Now()
	bar := &Bar{w: w}
	defer bar.Clear()
	progress.Take() // it is of earlier work
	for wait := quietTime; ; wait = 5 * barPause {
		select {
		case <-time.After(wait):
		case <-stop:
			return
		}
		done, total, text := 0, 0, what
		switch step := progress.Take(); {
		case step == nil:
		case step.Total > 0:
			done, total, text = step.Done, step.Total, fmt.Sprintf("%d/%d %s", step.Done, step.Total, step.What)
		default:
			text = fmt.Sprintf("%d %s", step.Done, step.What)
		}
		bar.show(done, total, fmt.Sprintf("%s, %.0f s", text, time.Since(began).Seconds()))
	}
}
