//go:build linux

package reconcile

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/projections"
)

// ErrRulesUnsaved says that the kernel has the new tables, but the proxy's file does not have their rules.
var ErrRulesUnsaved = errors.New("the rules for DNS names and requests could not be saved")

// Config says what a [Loop] follows, and where it writes.
type Config struct {
	Node   string
	Log    Log
	Kernel Kernel
	Room   Room
	Gaps   *Gaps // may be nil
	// Interfaces returns [component.Enforced.Interfaces] for a view.
	Interfaces func(fsm.View) map[uint32]int
	// Rules is nil if the node has no proxy.
	Rules Rules
	// Parts are called in each round. They may also be a [component.Preparer].
	Parts interface {
		component.Follower
		component.Cleaner
	}
	// Observe gets the numbers of each round, and Record the digest of the tables that it has put in force.
	Observe func(metrics.Round)
	Record  func(digestlog.Record)
	Logger  *slog.Logger
}

// Kernel has the methods of [dataplane.Dataplane] that a round calls.
type Kernel interface {
	Enforce(ctx context.Context, tables *projections.Tables, delta projections.Delta, interfaces map[uint32]int) (dataplane.Stats, error)
	Clean() error
	SetHead(dataplane.Head) error
}

// Rules keeps the rules of the node's proxy consistent with the maps.
type Rules interface {
	// Update gives the proxy the rules of tables, and calls write, which writes the tables to the kernel. It may return
	// [ErrRulesUnsaved].
	Update(ctx context.Context, view fsm.View, tables *projections.Tables, delta *projections.Delta, write func() error) error
}

// New returns a loop that has written nothing yet.
func New(c Config) *Loop {
	l := newLoop(c.Node, c.Log, c.write, c.clean, c.roundDone, c.Logger)
	l.room, l.gaps, l.projection.MaxRows = c.Room, c.Gaps, c.Room.MaxRows
	l.preparer, _ = c.Parts.(component.Preparer)
	return l
}

// write writes tables to the kernel and rules to the proxy, and lets the parts follow.
func (c Config) write(ctx context.Context, t *projections.Tables, d projections.Delta) (stats dataplane.Stats, err error) {
	write := func() (err error) {
		view := c.Log.View()
		interfaces := c.Interfaces(view)
		stats, err = c.Kernel.Enforce(ctx, t, d, interfaces)
		if err == nil {
			c.Parts.Follow(ctx, component.Enforced{View: view, Tables: t, Interfaces: interfaces})
		}
		return err
	}
	if c.Rules == nil {
		err = write()
	} else {
		err = c.Rules.Update(ctx, c.Log.View(), t, &d, write)
	}
	return stats, err
}

// clean removes rows from the kernel that a round no longer needs.
func (c Config) clean() error {
	if err := c.Kernel.Clean(); err != nil {
		return err
	}
	return c.Parts.Clean()
}

// roundDone updates the metrics after a round, and records what is now in force, for audits and for the
// agent's next start. If this fails, policy is still enforced.
func (c Config) roundDone(r metrics.Round, view fsm.View) {
	c.Observe(r)
	switch {
	case errors.Is(r.Err, ErrRulesUnsaved):
		view = c.Log.View() // the kernel is ahead of the last complete round, and the next start must know that
	case r.Err != nil:
		return
	case r.Tables != nil && !view.IsDraft() && r.Overflow == nil: // no audit could compute the digest of a lockdown
		c.Record(digestlog.Record{Revision: r.Revision, JournalSeq: r.JournalSeq, TimeNS: r.Ended.UnixNano(), Digest: r.Tables.Digest()})
	}
	if err := c.Kernel.SetHead(dataplane.Head{Revision: view.Revision(), TimeNS: view.TimeNS(), Chain: view.Chain()}); err != nil {
		c.Logger.Warn("the revision in force could not be stored in the kernel", "error", err)
	}
}
