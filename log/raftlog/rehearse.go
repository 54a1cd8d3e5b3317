package raftlog

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log/history"
)

// DryRun checks whether Open would open the log in a directory, and changes nothing
// there. It copies the files that a start writes to, links the others, and opens the log in
// the copy. The copy needs some tens of megabytes in the folder for temporary files.
// DryRun returns the state with which the log would start, and [Log.HistoryLost] after the
// start. The error is that of Open.
func (s *Stopped) DryRun(ctx context.Context, config Config) (state fsm.View, lost uint64, err error) {
	config.Dir = s.dir
	if s.members != 1 && s.HasRaft { // the others are not reached
		_, config.Transport = raft.NewInmemTransport("")
	}
	dir, err := os.MkdirTemp("", "varve-rehearsal-")
	if err != nil {
		return state, lost, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := copyForDryRun(config.Dir, dir); err != nil {
		return state, lost, err
	}
	original := config.Dir
	config.Dir, config.ReserveBytes = dir, 1
	l, err := Open(ctx, config)
	if err == nil {
		state, lost = l.View(), l.HistoryLost()
		err = l.Close(ctx)
	}
	if err != nil {
		return state, lost, errors.New(strings.ReplaceAll(err.Error(), dir, original))
	}
	return state, lost, nil
}

// copyForDryRun copies a log to another folder. Files of the history that a start does not change
// are linked instead.
func copyForDryRun(from, to string) error {
	from, err := filepath.Abs(from)
	if err != nil {
		return err
	}
	fixed, err := history.ImmutableFiles(filepath.Join(from, historyDir))
	if err != nil {
		return err
	}
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		case fixed[filepath.Base(path)] && filepath.Dir(rel) == historyDir:
			return os.Symlink(path, target)
		case d.Type().IsRegular():
			return durable.Copy(path, target, 0o600)
		}
		return nil
	})
}
