package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/owned"
)

// Seed creates a log that continues from a state: its first event gets the revision after
// the state's, and continues its chain. The directory must not exist or must be empty.
// After a crash it has either the complete log or nothing. Seed takes over the state; the
// caller must not use it any more. fill may be nil. If not, it creates the folder of a
// history that ends with the revision of the state. Without it the history begins after
// that revision.
func Seed(ctx context.Context, config Config, state *fsm.State, fill func(dir string) error) error {
	return seedDir(ctx, config, state, nil, fill)
}

// SeedEncoded is [Seed] for a state that [fsm.ReadSnapshot] has read from encoded. It copies these bytes, unless they are nil.
func SeedEncoded(ctx context.Context, config Config, state *fsm.State, encoded []byte) error {
	return seedDir(ctx, config, state, encoded, nil)
}

func seedDir(ctx context.Context, config Config, state *fsm.State, encoded []byte, fill func(dir string) error) error {
	view := state.View()
	switch entries, err := os.ReadDir(config.Dir); {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case len(entries) > 0:
		return fmt.Errorf("log %s: the directory is not empty; choose another one, or move this one away", config.Dir)
	case view.Revision() == 0:
		return fmt.Errorf("log %s: the state has revision 0, so there is nothing to continue from", config.Dir)
	case view.Cluster() != config.Cluster:
		return fmt.Errorf("log %s: the state belongs to cluster %q, but the log to %q", config.Dir, view.Cluster(), config.Cluster)
	}
	target := config.Dir
	config.Dir = filepath.Clean(config.Dir) + tmpSuffix
	if others, err := owned.Log.Others(config.Dir); err != nil {
		return err
	} else if len(others) > 0 {
		return fmt.Errorf("log %s: is first made in %s, where %s is no file of varve; choose another directory, or move that one away", target, config.Dir, others[0])
	}
	if err := os.RemoveAll(config.Dir); err != nil {
		return err
	}
	var err error
	if fill != nil {
		err = errors.Join(os.MkdirAll(config.Dir, 0o750), fill(filepath.Join(config.Dir, historyDir)))
	}
	if err == nil {
		err = seed(ctx, config, state, encoded)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(config.Dir))
	}
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return giveFinalName(filepath.Clean(target))
}

func seed(ctx context.Context, config Config, state *fsm.State, encoded []byte) error {
	view := state.View()
	// Keep no trailing entries. A server that joins later must install the snapshot, because the entries alone do not
	// give the state.
	config.NoTrailingLogs = true
	l, err := openWith(config, func(l *Log) error {
		l.seed, l.seedBytes, l.seedChain = state, encoded, view.Chain()
		return l.open(ctx)
	})
	if err != nil {
		return err
	}
	written := make(chan error, 1) // both files have the whole state
	go func() { written <- l.history.WriteCheckpoint(view.Revision(), l.encoder(view)) }()
	err = errors.Join(l.Snapshot(ctx), <-written)
	return errors.Join(err, l.Close(ctx))
}
