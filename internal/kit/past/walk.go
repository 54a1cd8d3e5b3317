package past

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Walk calls fn with the state at each of the revisions, which must ascend. All Views come
// from one State, so fsm.View.ChangesSince knows what changed between two of them. Walk
// returns the first error of fn.
func (p *Past) Walk(ctx context.Context, revisions []log.Revision, fn func(fsm.View) error) error {
	if len(revisions) == 0 {
		return nil
	}
	if err := p.acquire(ctx); err != nil {
		return err
	}
	state, err := p.start(ctx, revisions[0], 0)
	p.release()
	if err != nil {
		return fmt.Errorf("state at revision %d: %w", revisions[0], err)
	}
	for _, at := range revisions {
		if err := replay.Run(ctx, &p.records, at, state); err != nil {
			return fmt.Errorf("state at revision %d: %w", at, err)
		}
		if err := fn(state.View()); err != nil {
			return err
		}
	}
	return nil
}

// Observe replays the records after first, up to last. It calls fn with the state before each record, as [replay.Observe] does,
// and at the end with the last state and no record. fn must not apply events.
func (p *Past) Observe(ctx context.Context, first, last log.Revision, fn func(*fsm.State, *log.Record, *eventpb.Event) error) error {
	start, err := p.View(ctx, first)
	if err != nil {
		return err
	}
	state := fsm.Resume(start)
	err = replay.Observe(ctx, p.Log, last, state, func(next *log.Record, e *eventpb.Event) error { return fn(state, next, e) })
	if err != nil {
		return fmt.Errorf("revisions %d to %d: %w", first+1, last, err)
	}
	if reached := state.Peek().Revision(); reached != last {
		return &log.CorruptError{Revision: reached + 1, What: "the record is missing"}
	}
	return fn(state, nil, nil)
}
