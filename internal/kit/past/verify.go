package past

import (
	"context"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// Verified is the result of Verify.
type Verified struct {
	First, Last log.Revision
	Chain       log.Hash // at Last
	// From is the revision at which the replay began: 0, or the oldest checkpoint.
	From log.Revision
	// Digest is that of the state after the replay; zero if there was no replay.
	Digest      log.Hash
	Checkpoints int // number of checkpoints that were compared with the replay
}

// Verifier checks the stored bytes of a log. It is a history.History.
type Verifier interface {
	// Verify checks the checksum of every record from a revision on, that no record is
	// missing, and the hash chain.
	Verify(ctx context.Context, from log.Revision) error
}

// Verify checks everything that is kept, up to a revision. It checks the records' checksums
// and chain, and that none is missing. Then it replays them, and compares outcomes, times
// and every checkpoint with the replay. The error is that of ctx, or a *log.CorruptError
// that names the first bad revision and the file.
func (p *Past) Verify(ctx context.Context, store Verifier, last log.Revision) (Verified, error) {
	v, _, err := p.verify(ctx, store, last)
	return v, err
}

// verify is Verify, and also returns the replayed state.
func (p *Past) verify(ctx context.Context, store Verifier, last log.Revision) (Verified, *fsm.State, error) {
	replaying, stop := context.WithCancel(ctx)
	defer stop()
	stored := make(chan error, 1)
	go func() {
		err := store.Verify(ctx, 1)
		if stored <- err; err != nil {
			stop()
		}
	}()
	v, state, err := p.verifyByReplay(replaying, last)
	if err := <-stored; err != nil { // it names the file
		return Verified{First: v.First, Last: last}, nil, err
	}
	return v, state, err
}

func (p *Past) verifyByReplay(ctx context.Context, last log.Revision) (Verified, *fsm.State, error) {
	v := Verified{First: p.Log.First(), Last: last}
	if last == 0 {
		return v, fsm.New(p.Cluster), nil
	}
	// Do not use the kept Views, so that the check reads everything from the disk.
	state, err := p.oldestState(ctx)
	if err != nil {
		return v, nil, err
	}
	v.From = state.View().Revision()
	state, v.Checkpoints, err = p.replayAll(ctx, state, last)
	if slices.Contains(p.checkpointsUpTo(last), v.From) { // the replay began with it
		v.Checkpoints++
	}
	if err != nil {
		return v, nil, err
	}
	view := state.View()
	v.Chain, v.Digest = view.Chain(), view.Digest()
	if view.Revision() != last {
		return v, nil, &log.CorruptError{Revision: view.Revision() + 1, What: "the record is missing"}
	}
	return v, state, nil
}

// oldestState returns the state before the first record.
func (p *Past) oldestState(ctx context.Context) (*fsm.State, error) {
	at, err := p.Replayable()
	switch {
	case err != nil:
		return nil, err
	case at == 0:
		return fsm.New(p.Cluster), nil
	}
	return p.checkpoint(ctx, at)
}

func (p *Past) checkpointsUpTo(last log.Revision) []log.Revision {
	if p.Checkpoints == nil {
		return nil
	}
	var out []log.Revision
	for _, at := range p.Checkpoints.Checkpoints() {
		if at <= last {
			out = append(out, at)
		}
	}
	return out
}

// compare compares a checkpoint with the replayed state of its revision.
func (p *Past) compare(ctx context.Context, at log.Revision, want fsm.View) error {
	if p.hasBytesOf(at, want) {
		return nil
	}
	state, err := p.checkpoint(ctx, at) // another version may word the reasons of rejections differently
	if err != nil {
		return err
	}
	if got := state.View(); got.Digest() != want.Digest() {
		return &log.CorruptError{Revision: at, What: fmt.Sprintf(
			"the checkpoint has state digest %s, a replay of the records gives %s", got.Digest(), want.Digest())}
	}
	return nil
}
