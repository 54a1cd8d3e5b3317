package nodes

import (
	"context"
	"log/slog"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
)

// This file notices when somebody sets the machine's clock.

const (
	// clockInterval is how often the clocks are compared.
	clockInterval = time.Second
	// clockTolerance is how far the wall clock may move relative to the monotonic clock without a warning.
	// NTP makes small corrections all the time.
	clockTolerance = 5 * time.Second
)

// NewClockWatcher returns the part.
func NewClockWatcher(logger *slog.Logger) component.Component {
	return component.Task(func(ctx context.Context) { watchClock(ctx, clockOffset(), logger) })
}

// clockOffset returns a function for the difference between wall clock and monotonic clock. Only changes of
// this difference have a meaning.
func clockOffset() func() time.Duration {
	start := time.Now()
	return func() time.Duration {
		now := time.Now()
		return now.Round(0).Sub(start.Round(0)) - now.Sub(start)
	}
}

// watchClock logs when somebody sets the wall clock, until ctx ends. If the clock is set back, the check
// "clock" also fails; if it is set ahead, only this function notices it.
func watchClock(ctx context.Context, offset func() time.Duration, logger *slog.Logger) {
	was := offset()
	for timing.Tick(ctx, clockInterval) {
		is := offset()
		if by := is - was; by.Abs() > clockTolerance {
			was = is
			logger.Warn("the wall clock was set: new events have the new time, and limits by age use it; if it is wrong, correct it",
				"by", by.Round(time.Second))
		}
	}
}
