package retention

import (
	"context"
	"fmt"
	"io"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/log"
)

// writeShared writes the checkpoint that follows last. It takes a state near the head that the log has encoded anyway.
// If there is none, the log writes its next snapshot early, so that one encoding serves both.
func (k *Keeper) writeShared(ctx context.Context, last log.Revision, head fsm.View) error {
	cache := encoded.CacheOf(k.Log)
	if cache == nil {
		return k.write(head)
	}
	if err := k.checkRoom(head.Revision()); err != nil {
		return err
	}
	earliest := head.Revision() - (head.Revision()-last)/4
	isNear := func(s *encoded.State) bool { return s != nil && s.Revision >= earliest }
	state := cache.Last()
	if !isNear(state) {
		if err := k.Log.Snapshot(ctx); err != nil {
			k.Logger.Debug("no snapshot to share with a checkpoint", "error", err)
		}
		state = cache.Last()
	}
	switch {
	case k.lastCheckpoint(k.Log.View().Revision()) >= earliest: // a worker's snapshots are checkpoints
		return nil
	case !isNear(state):
		return k.write(head)
	}
	return k.store(state)
}

func (k *Keeper) write(view fsm.View) error {
	if err := k.checkRoom(view.Revision()); err != nil {
		return err
	}
	state, err := encoded.Compress(view.Revision(), view.WriteSnapshot)
	if err != nil {
		return err
	}
	return k.store(state)
}

// checkRoom returns an error if the disk is too full for a checkpoint, or if the history lacks its records.
func (k *Keeper) checkRoom(at log.Revision) error {
	if err := k.Log.CheckSpace(); err != nil {
		return fmt.Errorf("checkpoint of revision %d: %w", at, err)
	}
	if last, _ := k.Log.History().Last(); last < at {
		return fmt.Errorf("checkpoint of revision %d: the history has only %d so far", at, last)
	}
	return nil
}

func (k *Keeper) store(state *encoded.State) error {
	if err := k.checkRoom(state.Revision); err != nil {
		return err
	}
	err := k.Log.History().WriteCompressedCheckpoint(state.Revision, func(w io.Writer) error {
		return state.WriteCompressed(k.Log.Sparing(w))
	})
	if err == nil {
		k.Logger.Debug("wrote a checkpoint", "revision", state.Revision)
	}
	return err
}
