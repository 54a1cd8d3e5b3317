package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in fallback*.go keeps the backends of services right while the log cannot. It takes them from the orchestrator (ADR 127),
// and probes their machines (ADR 159).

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

// FallbackConfig has what a fallback works with.
type FallbackConfig struct {
	Overlay *FallbackOverlay
	// ShowsLife probes the machine of the node n, for the node own.
	ShowsLife func(ctx context.Context, view fsm.View, own string, n *fsm.Node, wasDead bool) bool
	// Source and Running are nil without an orchestrator.
	Source orchestrator.BackendSource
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

// Fallback is the part that fills the [FallbackOverlay].
type Fallback struct {
	FallbackConfig
	heart   heart
	prober  prober
	watches atomic.Bool
	// unwritten says that the last Resync has failed.
	unwritten  bool
	noteFailed time.Time
}

// NewFallback returns a fallback that does not watch yet.
func NewFallback(c FallbackConfig) *Fallback {
	f := &Fallback{FallbackConfig: c}
	f.prober = prober{FallbackConfig: &f.FallbackConfig, dead: c.Overlay.load().Probes.Dead}
	return f
}

// Needed reports whether the log does not follow the orchestrator now. It is false for nil.
func (f *Fallback) Needed() bool { return f != nil && f.reason() != nil }

// Run implements [component.Component].
func (f *Fallback) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { f.prober.run(ctx) })
	if f.Source != nil {
		running.Go(func() { f.heart.listen(ctx, f.Source, f.View) })
	}
	well, patience := time.Now(), f.patience()
	for range timing.Ticks(ctx, time.Second) {
		why := f.reason()
		hasFindings := !f.prober.findings(true).Empty()
		switch {
		case f.Overlay.lasts():
			f.watch(ctx, errors.New("the agent has restarted during a fallback"))
		case why == nil:
			well = time.Now()
			f.record(ctx)
		case time.Since(well) >= patience && (hasFindings || f.mayUseSource()):
			f.Overlay.begin(well.Add(-unnoticed), why, f.Source == nil)
			f.watch(ctx, why)
		}
	}
	return nil
}

func (f *Fallback) mayUseSource() bool { return f.Source != nil && f.Unconfirmed() == nil }

// watchSource is [orchestrator.BackendSource.WatchBackends]. Without an orchestrator, the log lacks no list.
func (f *Fallback) watchSource(ctx context.Context, changed func()) (func(fsm.View) ([]*eventpb.BackendsChanged, bool), func()) {
	if f.Source == nil {
		return func(fsm.View) ([]*eventpb.BackendsChanged, bool) { return nil, true }, func() {}
	}
	return f.Source.WatchBackends(ctx, f.View, changed)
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

// watch follows the orchestrator and the probes until the log has caught up. If ctx ends, the overlay stays for the next agent.
func (f *Fallback) watch(ctx context.Context, why error) {
	f.Logger.Warn("this node finds the backends of services without the log", "reason", why)
	f.watches.Store(true)
	defer f.watches.Store(false)
	changed := make(chan struct{}, 1)
	lacking, stop := f.watchSource(ctx, func() { timing.Wake(changed) })
	defer stop()
	owners := &owners{FallbackConfig: &f.FallbackConfig}
	for needed := time.Now(); ; {
		began := time.Now()
		view := f.View()
		lists, listed := lacking(view)
		probes := f.prober.findings(f.LogErr() != nil)
		f.enforce(ctx, f.Overlay.setProbes(view, probes))
		if listed && f.mayUseSource() {
			usable, gone := owners.check(ctx, view, lists)
			f.enforce(ctx, f.Overlay.set(usable, gone))
		}
		listsAgree := listed && len(lists) == 0 && len(f.Overlay.load().Gone) == 0
		caughtUp := listsAgree && probes.Empty()
		if f.reason() != nil {
			needed = time.Now()
		} else if caughtUp || time.Since(needed) > f.timeToCatchUp() {
			f.enforce(ctx, f.Overlay.setProbes(view, fsm.Probes{}))
			f.enforce(ctx, f.Overlay.set(nil, nil))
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

// enforce writes the tables if the overlay has changed, or if the last write has failed.
func (f *Fallback) enforce(ctx context.Context, changed bool) {
	if changed || f.unwritten {
		err := f.Resync(ctx)
		if err != nil && !f.unwritten && ctx.Err() == nil {
			f.Logger.Warn("the tables do not have the backends that this node has found yet; it is tried again", "error", err)
		}
		f.unwritten = err != nil
	}
}

// record appends the note of a period that has ended.
func (f *Fallback) record(ctx context.Context) {
	f.enforce(ctx, false)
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

// Checks implements [component.Checker].
func (f *Fallback) Checks() []component.Check {
	return []component.Check{{Name: "backends", Run: f.check}}
}

func (f *Fallback) check(context.Context) (string, error) {
	if !f.watches.Load() {
		return "follow the log", nil
	}
	now := f.Overlay.load()
	text := describeProbes(now.Probes)
	if f.Source != nil {
		text = fmt.Sprintf("this node watches EndpointSlices itself until the log has caught up; %d differ; %s", len(now.Lists), text)
	}
	if _, err := f.Overlay.on(f.View()); err != nil {
		return "", fmt.Errorf("%s, but some are not in force: %w", text, err)
	}
	if err := f.heart.stopped(f.View()); err != nil && f.LogErr() == nil { // other checks report the log
		return "", fmt.Errorf("%w; %s", err, text)
	}
	return text, nil
}

func describeProbes(p fsm.Probes) string {
	text := "this node probes the nodes of backends itself"
	for _, node := range slices.Sorted(maps.Keys(p.Dead)) {
		if p.Dead[node] {
			text += ", " + node + " is dead"
		} else {
			text += ", " + node + " is back"
		}
	}
	if len(p.Checks) > 0 {
		text += fmt.Sprintf("; the health checks of %d services differ from the log", len(p.Checks))
	}
	return text
}
