// Package timing waits, but not longer than a context lasts.
package timing

import (
	"context"
	"time"
)

// Sleep is false if ctx ends before.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// Every begins a round of a loop at once, and then one in each interval, until ctx ends:
//
//	for range timing.Every(ctx, time.Second) {
func Every(ctx context.Context, interval time.Duration) func(round func() bool) {
	return func(round func() bool) {
		t := time.NewTicker(interval)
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
