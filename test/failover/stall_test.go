package failover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// stallLimit is a third of the agents' leader timeout. If the machine takes this long to run a goroutine or to sync a
// file, an election or a false suspicion is no fault of varve.
const stallLimit = 500 * time.Millisecond

// maxStalledTries ends a step on a machine that stalls all the time.
const maxStalledTries = 5

// errLost marks the error of a step in which no address moved wrongly, but a client lost a connection. No stall
// explains that.
var errLost = errors.New("connections were lost")

// watchStalls measures the machine, with a file in dir. stop returns the longest time that one round took beyond its pause.
func watchStalls(t testing.TB, dir string) (stop func() time.Duration) {
	const pause = 50 * time.Millisecond
	file, err := os.Create(filepath.Join(dir, "stalls"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var longest time.Duration
	running.Go(func() {
		defer file.Close()
		//testwait:other it measures how long each pause takes
		for more := true; more; {
			began := time.Now()
			more = timing.Sleep(ctx, pause)
			_, err := file.WriteAt([]byte{0}, 0)
			if err = errors.Join(err, file.Sync()); err != nil {
				t.Error(err)
				return
			}
			longest = max(longest, time.Since(began)-pause)
		}
	})
	stop = func() time.Duration { cancel(); running.Wait(); return longest }
	t.Cleanup(func() { stop() })
	return stop
}

// repeatIfStalled runs a step. It repeats a failed one only if the machine has stalled meanwhile.
func repeatIfStalled(t testing.TB, watch func() (stop func() time.Duration), step func() error) error {
	for try := 1; ; try++ {
		stop := watch()
		err := step()
		stall := stop()
		if err == nil {
			return nil
		}
		err = fmt.Errorf("%w\nthe longest stall of the machine was %s", err, stall.Round(time.Millisecond))
		if stall < stallLimit || errors.Is(err, errLost) || try == maxStalledTries {
			return err
		}
		t.Logf("the step is repeated: %v", err)
	}
}

func TestOnlyAStallRepeatsAStep(t *testing.T) {
	moved := errors.New("an address has moved")
	for _, c := range []struct {
		name  string
		stall time.Duration
		err   error
		tries int
	}{
		{"success", time.Minute, nil, 1},
		{"fault", stallLimit - 1, moved, 1},
		{"fault during stalls", stallLimit, moved, maxStalledTries},
		{"lost connection during a stall", time.Minute, errLost, 1},
	} {
		tries := 0
		watch := func() func() time.Duration { return func() time.Duration { return c.stall } }
		if err := repeatIfStalled(t, watch, func() error { tries++; return c.err }); !errors.Is(err, c.err) || tries != c.tries {
			t.Errorf("%s: %d tries, want %d; error %v", c.name, tries, c.tries, err)
		}
	}
}
