package timing

import (
	"context"
	"sync"
	"time"
)

// Waking a process costs more than most periodic checks. So all ticks of a process are at multiples of their interval
// since origin, and many of them share one wake-up. Each process has its own origin, so nodes do not tick together.
var origin = time.Now()

// UntilTick returns the time until the next tick of an interval. It is positive, and at most the interval.
func UntilTick(interval time.Duration) time.Duration {
	since := time.Since(origin)
	if since < 0 { // only the fake clock of a test goes back; its ticks must not depend on origin
		since = time.Duration(time.Now().UnixNano())
	}
	return interval - since%interval
}

// Tick waits for the next tick of an interval. It is false if ctx ends before.
func Tick(ctx context.Context, interval time.Duration) bool { return Sleep(ctx, UntilTick(interval)) }

// Ticks is like [Every], but its second round may come sooner: see [UntilTick]. Use it for loops that never end.
func Ticks(ctx context.Context, interval time.Duration) func(round func() bool) {
	return func(round func() bool) {
		t := NewTicker(interval)
		defer t.Stop()
		for round() {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
			}
		}
	}
}

// Ticker is like time.Ticker, but its first tick may come sooner: see [UntilTick].
type Ticker struct {
	C <-chan struct{}

	mu    sync.Mutex
	timer *time.Timer // nil after Stop
}

// NewTicker starts a Ticker. The caller must call Stop.
func NewTicker(interval time.Duration) *Ticker {
	c := make(chan struct{}, 1)
	t := &Ticker{C: c}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(UntilTick(interval), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.timer != nil {
			t.timer.Reset(UntilTick(interval))
			Wake(c)
		}
	})
	return t
}

// Stop ends the ticks.
func (t *Ticker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}
