package testcluster

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
)

// Test is the part of [Kit] that needs no cluster. Its methods end the test if they fail, and what they make lasts
// until the test ends. For a subtest, replace TB.
type Test struct {
	testing.TB

	Patience time.Duration // how long to wait for something that must happen; zero: [testwait.Patience]
	TryLimit time.Duration // how long one try of Eventually may take; zero: no limit of its own
	TryPause time.Duration // how long Eventually rests after a try that failed
}

// Must ends the test if there is an error.
func (t Test) Must(errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Eventually calls try until it returns nil. After Patience it ends the test with the last error.
func (t Test) Eventually(what string, try func(context.Context) error) {
	t.Helper()
	testwait.Within(t, t.patience(), what, func(ctx context.Context) error {
		if t.TryLimit > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, t.TryLimit)
			defer cancel()
		}
		err := try(ctx)
		if err != nil {
			timing.Sleep(ctx, t.TryPause)
		}
		return err
	})
}

func (t Test) patience() time.Duration { return cmp.Or(t.Patience, testwait.Patience) }

// File writes a file into a new folder, and returns its path.
func (t Test) File(name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	t.Must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// closeAtEnd fails the test if a resource cannot be closed when the test ends.
func (t Test) closeAtEnd(end func() error) {
	t.Cleanup(func() {
		if err := end(); err != nil {
			t.Error(err)
		}
	})
}

// lasting returns a context for commands, which also works while the test cleans up.
func (t Test) lasting() context.Context { return context.WithoutCancel(t.Context()) }
