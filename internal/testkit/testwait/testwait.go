// Package testwait is how tests wait for a condition. It needs neither root nor the binary.
package testwait

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// Patience is how long a test waits for something that must happen. It is long, since the machine may be busy.
const Patience = 2 * time.Minute

// interval is the time from the start of one try to the start of the next.
const interval = 20 * time.Millisecond

// Until calls try until it returns nil. After [Patience] it ends the test with the last error.
func Until(t testing.TB, what string, try func(context.Context) error) {
	t.Helper()
	Within(t, Patience, what, try)
}

// True is [Until] for a condition that has no error to report.
func True(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Until(t, what, func(context.Context) error {
		if holds() {
			return nil
		}
		return errors.New("it has not happened")
	})
}

// Within is [Until] with another time limit. It also works while the test cleans up.
func Within(t testing.TB, limit time.Duration, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), limit)
	defer cancel()
	if err := Poll(ctx, try); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// Poll calls try until it returns nil or ctx ends, and at least once. It is for code that must not end the test,
// such as another goroutine. It returns the last error that the end of ctx has not caused, if there is one.
func Poll(ctx context.Context, try func(context.Context) error) error {
	return PollEvery(ctx, interval, try)
}

// PollEvery is [Poll] with another time between the tries, for tries that would slow down what they wait for.
func PollEvery(ctx context.Context, interval time.Duration, try func(context.Context) error) error {
	var last error
	for range timing.Every(ctx, interval) {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
	}
	return last
}
