package past

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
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
