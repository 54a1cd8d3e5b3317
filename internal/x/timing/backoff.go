package timing

import (
	"context"
	"time"
)

// Backoff gives the pauses between the attempts of a loop. Each pause is twice as long as the one before, up to Max.
// It is not safe for concurrent use.
type Backoff struct {
	First time.Duration // the first pause; it must be positive
	Max   time.Duration // the longest pause

	last time.Duration // zero before the first pause
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	if b.last == 0 {
		b.last = b.First
	} else {
		b.last = min(2*b.last, b.Max)
	}
	return b.last
}

// Sleep waits for the next pause. It is false if ctx ends before.
func (b *Backoff) Sleep(ctx context.Context) bool { return Sleep(ctx, b.Next()) }

// Reset makes First the next pause.
func (b *Backoff) Reset() { b.last = 0 }
