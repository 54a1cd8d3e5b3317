package retention

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// moving is a log whose head a test moves.
type moving struct {
	*bench
	head  atomic.Int64
	stall atomic.Int64 // how long the next checkpoint takes
}

func (m *moving) View() fsm.View { return m.views[m.head.Load()] }

func (m *moving) Sparing(w io.Writer) io.Writer {
	time.Sleep(time.Duration(m.stall.Swap(0)))
	return w
}

// keep runs a keeper with a limit of one byte until the test ends.
func (m *moving) keep(t *testing.T, checkpointEvents log.Revision) {
	t.Helper()
	k := m.keeper(func(c *KeeperConfig) { c.Log, c.Events, c.MaxBytes = m, checkpointEvents, 1 })
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { k.Run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
}

// A checkpoint is due in each round. Retention still gets its turn, or the disk would fill.
func TestRetentionUnderConstantAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &moving{bench: newBench(t)}
		m.head.Store(events - 100)
		m.keep(t, 1)
		for range 100 {
			time.Sleep(idleInterval / 4)
			m.head.Add(1)
		}
		if m.h.First() == 1 {
			t.Error("retention has deleted nothing")
		}
	})
}

// The pause after slow work spares the appends, so it ends with them.
func TestPauseEndsOnAnIdleNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &moving{bench: newBench(t)}
		m.head.Store(events)
		m.stall.Store(int64(time.Minute))
		m.keep(t, 300)
		time.Sleep(2 * time.Minute)
		segments, err := m.h.Segments()
		if err != nil || len(segments) != 1 {
			t.Errorf("%d segments are left, want 1; error: %v", len(segments), err)
		}
	})
}
