//go:build linux

package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// minRoundInterval is the shortest time between the starts of two rounds, unless somebody waits for a revision. If
// hundreds of events arrive each second, one round for each would take too much processor time from appends.
// After a quiet time, a change is applied at once.
const minRoundInterval = 10 * time.Millisecond

// lockdownRetry is how often a lockdown is tried again without an event. That keeps the metric of full maps rising.
const lockdownRetry = time.Minute

// Loop makes the kernel follow the log. When the state has changed, it starts a round: it updates the tables to
// the newest view, lets the dataplane write the differences, and wakes the waiting callers. One round handles all
// events since the last one, and its cost depends only on what has changed.
type Loop struct {
	node   string
	views  Log
	sync   syncFunc
	room   Room
	logger *slog.Logger
	// preparer is called before the tables are built. It may be nil.
	preparer component.Preparer
	gaps     *Gaps // may be nil
	// clean removes rows that are no longer used. It runs after the waiting callers were woken.
	clean func() error
	// observe is called after each round, with the view that is then in force. The waiting callers are woken first.
	observe func(metrics.Round, fsm.View)

	writing    sync.Mutex // held while a round writes to the kernel, or while somebody reads the kernel's rows
	projection *projections.Projection
	began      time.Time     // of the last round; guarded by writing
	hurry      chan struct{} // of capacity 1; signals that wanted has increased

	mu      sync.Mutex    // a round changes the fields below only while it also holds writing
	changed chan struct{} // closed and replaced at the end of each round
	wanted  log.Revision  // the newest revision for which somebody waits
	current *projections.Tables
	view    fsm.View        // the view from which current was built
	tried   log.Revision    // newest revision that a round has tried
	err     error           // the reason if tried is not in force
	earlier []*earlierState // the oldest first
	// lockdown says what current lacks; nil: nothing.
	lockdown *Lockdown
}

// Log has the methods of the log that the loop needs.
type Log interface {
	View() fsm.View
	// Wait returns when the state has reached a revision.
	Wait(ctx context.Context, revision log.Revision) error
}

// syncFunc makes the kernel's maps equal to the tables. The delta has the changes since the last tables; see
// dataplane.Syncer.Sync.
type syncFunc func(context.Context, *projections.Tables, projections.Delta) (dataplane.Stats, error)

func newLoop(node string, views Log, sync syncFunc, clean func() error, observe func(metrics.Round, fsm.View), logger *slog.Logger) *Loop {
	return &Loop{
		node: node, views: views, sync: sync, clean: clean, observe: observe, logger: logger, changed: make(chan struct{}),
		hurry: make(chan struct{}, 1), projection: projections.New(node),
	}
}

// tables updates the tables to a view. If the incremental update fails, it builds the tables from scratch.
func (p *Loop) tables(ctx context.Context, view fsm.View) (*projections.Tables, projections.Delta, error) {
	held := func() (*projections.Tables, error) { return p.held(ctx) }
	tables, delta, err := p.projection.UpdateOrLock(view, held)
	if err == nil || errors.Is(err, projections.ErrUnknownNode) || errors.Is(err, projections.ErrTooLarge) {
		return tables, delta, err
	}
	p.logger.Warn("tables are built from scratch", "revision", view.Revision(), "error", err)
	return p.projection.UpdateOrLock(view, held)
}

// Round updates the kernel to the newest view. If that locks down an endpoint, the error is a [*Lockdown].
func (p *Loop) Round(ctx context.Context) (dataplane.Stats, error) {
	p.writing.Lock()
	defer p.writing.Unlock()
	p.began = time.Now()
	view := p.views.View()
	seen := metrics.Round{Revision: view.Revision()}
	if self, ok := view.Node(p.node); ok {
		seen.JournalSeq = self.JournalSeq
	}
	if p.preparer != nil {
		p.preparer.Prepare(ctx, view)
	}
	began := time.Now()
	tables, delta, err := p.tables(ctx, view)
	seen.Build, seen.Tables = time.Since(began), tables
	var w written
	if err == nil {
		if w, err = p.write(ctx, view, tables, delta); err != nil && ctx.Err() == nil {
			p.logger.Warn("tables will be built from scratch", "revision", view.Revision(), "error", err)
			p.projection.Forget()
		}
		seen.Sync = time.Since(began) - seen.Build
	}
	seen.Ended, seen.Stats, seen.Err = time.Now(), w.stats, err
	locks := err == nil && w.lockdown != nil && w.lockdown.adds(p.lockdown)
	if err == nil && w.lockdown != nil {
		seen.Tables, seen.Overflow = w.tables, w.lockdown
	}
	if p.gaps != nil && ctx.Err() == nil && !errors.Is(err, ErrRulesUnsaved) {
		p.gaps.record(view.Revision(), cmp.Or(err, seen.Overflow), seen.Ended)
	}
	defer func() {
		view, _ := p.InForce()
		p.observe(seen, view)
	}()
	if err = p.setResult(view, w, err); err == nil {
		if err = p.clean(); err != nil {
			p.projection.Forget()
			err = p.setResult(view, w, err)
		}
	}
	if err == nil && locks {
		p.logger.Error("endpoints are locked down", "revision", view.Revision(), "error", w.lockdown)
		return w.stats, w.lockdown
	}
	return w.stats, err
}

// Resync implements endpoint.Tables.
func (p *Loop) Resync(ctx context.Context) error {
	_, err := p.Round(ctx)
	return err
}

// setResult records the result of a round, and wakes the waiting callers.
func (p *Loop) setResult(view fsm.View, w written, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tried = view.Revision()
	if p.err = err; err == nil {
		p.keepEarlier(view)
		if l := w.lockdown; l != nil && l.adds(p.lockdown) {
			l.after, l.at = p.view.Revision(), view.Revision()
		} else if l != nil {
			l.after, l.at = p.lockdown.after, p.lockdown.at
		}
		p.current, p.view, p.lockdown = w.tables, view, w.lockdown
	} else {
		p.err = fmt.Errorf("revision %d: %w", view.Revision(), err)
	}
	if p.current == nil && errors.Is(err, ErrRulesUnsaved) { // the kernel has these tables, so the agent can start
		p.current, p.view = w.tables, view
	}
	close(p.changed)
	p.changed = make(chan struct{})
	return p.err
}

// Run follows the log until ctx ends.
func (p *Loop) Run(ctx context.Context) error {
	var began time.Time
	for {
		p.mu.Lock()
		next, failed, retry := p.tried+1, p.err != nil || p.lockdown != nil, component.Retry
		if p.err == nil {
			retry = lockdownRetry
		}
		p.mu.Unlock()

		wait, cancel := ctx, context.CancelFunc(func() {})
		if failed {
			wait, cancel = context.WithTimeout(ctx, retry)
		}
		err := p.views.Wait(wait, next)
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !(failed && errors.Is(err, context.DeadlineExceeded)):
			return err
		}
		p.pause(ctx, time.Until(began.Add(minRoundInterval)))
		p.awaitRevival(ctx)
		began = time.Now()
		stats, err := p.Round(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && p.Stalled():
			p.logger.Error("the new tables could not be written to the kernel; the last ones stay in force", "error", err)
		case stats.Total() > 0:
			p.logger.Debug("tables in force", "revision", p.Current().Revision, "rows", stats.Total(), "took", time.Since(began))
		}
	}
}

// revivalWait is how long the leader may take to notice that a node which it has found dead is back.
const revivalWait = 3 * time.Second

// awaitRevival delays a round that would first tell this node that it is dead. It was cut off, and perhaps so were many
// others. Their backends and routes have served all the time, and must not be taken away for a moment.
func (p *Loop) awaitRevival(ctx context.Context) {
	view := p.views.View()
	if inForce, _ := p.InForce(); !view.Condition(p.node).Dead || inForce.Condition(p.node).Dead {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, revivalWait)
	defer cancel()
	for view.Condition(p.node).Dead && p.views.Wait(ctx, view.Revision()+1) == nil {
		view = p.views.View()
	}
}

// pause pauses, but ends the pause as soon as somebody waits for a revision that no round has tried.
func (p *Loop) pause(ctx context.Context, long time.Duration) {
	if long <= 0 {
		return
	}
	end := time.NewTimer(long)
	defer end.Stop()
	for {
		p.mu.Lock()
		awaited := p.wanted > p.tried
		p.mu.Unlock()
		if awaited {
			return
		}
		select {
		case <-p.hurry:
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// arrivalTimeout is how long Wait waits for this node to get an event that the leader has committed. A node with a
// full disk does not get it.
const arrivalTimeout = 5 * time.Second

// Wait implements server.Projector.
func (p *Loop) Wait(ctx context.Context, revision log.Revision) error {
	arrival := time.NewTimer(arrivalTimeout)
	defer arrival.Stop()
	for {
		p.mu.Lock()
		if revision > p.wanted {
			p.wanted = revision
			timing.Wake(p.hurry)
		}
		current, tried, err, changed, lockdown := p.current, p.tried, p.err, p.changed, p.lockdown
		p.mu.Unlock()
		if lockdown.hides(revision) {
			return lockdown
		}
		if current != nil && current.Revision >= revision {
			return nil
		}
		if tried >= revision && err != nil {
			return err
		}
		select {
		case <-changed:
		case <-arrival.C:
			if has := p.views.View().Revision(); has < revision {
				return fmt.Errorf("this node stays at revision %d; `varve status` says why", has)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Current implements server.Projector.
func (p *Loop) Current() *projections.Tables {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current
}

// InForce implements server.Projector.
func (p *Loop) InForce() (fsm.View, *projections.Tables) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.view, p.current
}

// Hold implements server.Projector.
func (p *Loop) Hold(ctx context.Context, fn func(fsm.View, *projections.Tables) error) error {
	p.writing.Lock()
	defer p.writing.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	p.mu.Lock()
	view, tables := p.view, p.current
	p.mu.Unlock()
	return fn(view, tables)
}

// Err implements server.Projector.
func (p *Loop) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil && p.lockdown != nil {
		return p.lockdown
	}
	return p.err
}

// Stalled reports whether the last round has failed, so that no change comes into force.
func (p *Loop) Stalled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err != nil
}
