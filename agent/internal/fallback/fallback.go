// Package fallback takes the backends of services from the orchestrator while the log does not get them (ADR 127).
package fallback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/orchestrator"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// beginAfter is how long the log must fail. An election takes less. Up to perNode is added for each node, and
	// maxSpread at most, so that not all list at once.
	beginAfter = 3 * time.Second
	perNode    = 20 * time.Millisecond
	maxSpread  = 4 * time.Second
	// unnoticed is how long a failure may last before the node notices it.
	unnoticed = 2 * listenEvery
	// catchUpTime is how long a log that works again may differ. The follower delays some deletions by a minute.
	catchUpTime = 90 * time.Second
	// blindTime replaces it while the orchestrator does not answer this node.
	blindTime = 15 * time.Second
	// leastRest is the shortest pause between two comparisons.
	leastRest = 50 * time.Millisecond
	// noteRetry is the pause after a note has failed. A leader of an older release refuses those of workers.
	noteRetry = 30 * time.Second
	// callTimeout limits a call to the orchestrator or the log.
	callTimeout = 3 * time.Second
)

// Config has what a fallback works with.
type Config struct {
	Overlay *Overlay
	Source  orchestrator.BackendSource
	// Running returns the workloads of a node, by their addresses.
	Running func(ctx context.Context, node string) (map[netip.Addr]*eventpb.WorkloadSet, error)
	// View returns the log's state, and LogErr why it gets no changes.
	View   func() fsm.View
	LogErr func() error
	// Unconfirmed returns an error unless the log is known to be that of the orchestrator's cluster.
	Unconfirmed func() error
	// Resync writes the tables again.
	Resync func(context.Context) error
	Append func(context.Context, *eventpb.Event) (log.Result, error)
	Logger *slog.Logger
}

// Fallback is the part that fills the [Overlay].
type Fallback struct {
	Config
	heart   heart
	watches atomic.Bool
	// unwritten says that the last Resync has failed.
	unwritten  bool
	noteFailed time.Time
}

// New returns a fallback that does not watch yet.
func New(c Config) *Fallback { return &Fallback{Config: c} }

// Needed reports whether the log does not follow the orchestrator now. It is false for nil.
func (f *Fallback) Needed() bool { return f != nil && f.reason() != nil }

// Run implements [part.Part].
func (f *Fallback) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { f.heart.listen(ctx, f.Source, f.View) })
	well, patience := time.Now(), f.patience()
	for range timing.Ticks(ctx, time.Second) {
		why := f.reason()
		switch {
		case f.Overlay.lasts():
			f.watch(ctx, errors.New("the agent has restarted during a fallback"))
		case why == nil:
			well = time.Now()
			f.record(ctx)
		case time.Since(well) >= patience && f.Unconfirmed() == nil:
			f.Overlay.begin(well.Add(-unnoticed), why)
			f.watch(ctx, why)
		}
	}
	return nil
}

func (f *Fallback) patience() time.Duration {
	spread := perNode
	for range f.View().Nodes() {
		spread += perNode
	}
	return beginAfter + rand.N(min(spread, maxSpread))
}

// reason says why the log does not follow the orchestrator, or is nil.
func (f *Fallback) reason() error { return cmp.Or(f.LogErr(), f.heart.stopped(f.View())) }

// watch follows the orchestrator until the log has caught up. If ctx ends, the overlay stays for the next agent.
func (f *Fallback) watch(ctx context.Context, why error) {
	f.Logger.Warn("this node takes the backends of services from the orchestrator itself", "reason", why)
	f.watches.Store(true)
	defer f.watches.Store(false)
	changed := make(chan struct{}, 1)
	lacking, stop := f.Source.WatchBackends(ctx, f.View, func() { timing.Wake(changed) })
	defer stop()
	owners := &owners{Config: &f.Config}
	for needed := time.Now(); ; {
		began := time.Now()
		view := f.View()
		lists, listed := lacking(view)
		if listed && f.Unconfirmed() == nil {
			usable, gone := owners.check(ctx, view, lists)
			f.put(ctx, usable, gone)
		}
		caughtUp := listed && len(lists) == 0 && len(f.Overlay.load().Gone) == 0
		if f.reason() != nil {
			needed = time.Now()
		} else if caughtUp || time.Since(needed) > f.timeToCatchUp() {
			f.put(ctx, nil, nil)
			f.Overlay.end()
			f.Overlay.save(0)
			f.Logger.Info("the backends of services follow the log again", "caught_up", caughtUp)
			return
		}
		f.Overlay.save(view.Revision())
		rest := min(4*time.Since(began), time.Second)
		timing.Sleep(ctx, max(rest, leastRest))
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(time.Second):
		}
	}
}

func (f *Fallback) timeToCatchUp() time.Duration {
	if f.heart.unheard() {
		return blindTime
	}
	return catchUpTime
}

// put brings an overlay into force.
func (f *Fallback) put(ctx context.Context, lists []*eventpb.BackendsChanged, gone []endpoint) {
	changed := f.Overlay.set(lists, gone)
	if changed || f.unwritten {
		err := f.Resync(ctx)
		if err != nil && !f.unwritten && ctx.Err() == nil {
			f.Logger.Warn("the tables do not have the orchestrator's backends yet; it is tried again", "error", err)
		}
		f.unwritten = err != nil
	}
}

// record appends the note of a period that has ended.
func (f *Fallback) record(ctx context.Context) {
	if f.unwritten {
		f.put(ctx, nil, nil)
	}
	period := f.Overlay.Period()
	if period.Began.IsZero() || time.Since(f.noteFailed) < noteRetry {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	note, err := period.Event(f.View(), f.Overlay.node)
	if err == nil {
		_, err = f.Append(ctx, note)
	}
	if err != nil {
		f.noteFailed = time.Now()
		f.Logger.Warn("the log does not have the note of a fallback yet; it is tried again", "error", err)
		return
	}
	f.Overlay.now.Store(new(content))
	f.Overlay.save(0)
}

// Checks implements [part.Checker].
func (f *Fallback) Checks() []part.Check { return []part.Check{{Name: "backends", Run: f.check}} }

func (f *Fallback) check(context.Context) (string, error) {
	if !f.watches.Load() {
		return "follow the log", nil
	}
	differing := len(f.Overlay.load().Lists)
	text := fmt.Sprintf("this node watches EndpointSlices itself until the log has caught up; %d differ", differing)
	if _, err := f.Overlay.on(f.View()); err != nil {
		return "", fmt.Errorf("%s, but some are not in force: %w", text, err)
	}
	if err := f.heart.stopped(f.View()); err != nil && f.LogErr() == nil { // other checks report the log
		return "", fmt.Errorf("%w; %s", err, text)
	}
	return text, nil
}
