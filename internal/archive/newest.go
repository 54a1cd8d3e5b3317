package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
)

// Newest is the end of the log in an archive.
type Newest struct {
	// State is nil if the archive has no log.
	State *fsm.State
	// Epoch is the highest one in the archive.
	Epoch uint64
	// Known is the newest revision that was being written. State lacks it if the object is incomplete.
	Known log.Revision
	// Notes describe the objects that were not used.
	Notes []string
}

// Newest reads the newest intact checkpoint and the records after it. It fails if one of these records is
// damaged or missing: an older state could allow what is forbidden by now.
func (a *Archive) Newest(ctx context.Context) (Newest, error) {
	c, err := a.listChecked(ctx)
	if err != nil {
		return Newest{}, err
	}
	n := Newest{Notes: c.notes()}
	if c.tip == nil {
		return n, c.lostEnd()
	}
	for _, b := range c.branches {
		n.Epoch = max(n.Epoch, b.epoch)
	}
	last := c.tip.last()
	n.Known = last
	for _, o := range c.incomplete {
		if c.branches[o.branch].compare(c.tip.rank) >= 0 {
			n.Known = max(n.Known, o.last)
		}
	}
	for _, o := range c.checkpoints() {
		n.State, err = c.fetchState(ctx, o)
		if !errors.Is(err, log.ErrCorrupt) {
			break
		}
		n.Notes = append(n.Notes, err.Error())
	}
	if n.State == nil && (err == nil || errors.Is(err, log.ErrCorrupt)) {
		n.State, err = c.emptyState(ctx)
	}
	if err != nil {
		return Newest{}, err
	}
	from := n.State.View().Revision()
	err = replay.Run(ctx, c, last, n.State)
	if damage := c.damage(from); len(damage) > 0 {
		err = damage[0]
	} else if reached := n.State.View().Revision(); err == nil && reached != last {
		err = c.lost(c.tip, span{reached + 1, last})
	} else if err != nil {
		err = fmt.Errorf("replay %s: %w", c.url(c.tip.name()), err)
	}
	if lost, ok := errors.AsType[*log.CorruptError](err); ok && min(lost.Revision-1, last) >= max(from, 1) {
		err = fmt.Errorf("%w; to give up the later events, stop the agent, and run `varve snapshot save --log %s --at %d -f FILE` "+
			"and `varve snapshot restore FILE --state-dir DIR --node-name NODE --unverified` with a new state directory",
			err, a.location+a.query, min(lost.Revision-1, last))
	}
	return n, err
}

func (c *catalogue) fetchState(ctx context.Context, o object) (*fsm.State, error) {
	raw, err := c.fetch(ctx, o)
	if err != nil {
		return nil, err
	}
	state, err := replay.ReadSnapshot(bytes.NewReader(raw))
	switch {
	case errors.Is(err, log.ErrUpgradeNeeded):
		return nil, c.explain("read", o.key(), err)
	case err != nil:
		return nil, c.damaged(o, err)
	case state.View().Revision() != o.last || short(state.View().Chain()) != o.chain,
		slices.ContainsFunc(c.pieces(), func(p piece) bool { return p.last == o.last && p.until == p.last && p.chain != o.chain }):
		return nil, c.damaged(o, errors.New("it belongs to another log"))
	}
	return state, nil
}

// emptyState returns the state before the first record.
func (c *catalogue) emptyState(ctx context.Context) (*fsm.State, error) {
	first, err := c.fetchRecords(ctx, c.pieces()[0].object)
	if err != nil {
		return nil, err
	}
	return fsm.New(first.Cluster), nil
}

// Read implements [replay.Reader]. It leaves out the records that are lost.
func (c *catalogue) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return c.each(ctx, first, func(got *content, start int) error {
		for _, r := range got.records[start:] {
			if r.Revision > last {
				break
			}
			if err := fn(r); err != nil {
				return err
			}
		}
		return nil
	})
}
