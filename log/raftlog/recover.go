package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
)

// Recover opens the log in a directory whose cluster has lost its majority permanently, and makes this server the only
// member. This server leads when Recover returns. Events that the others had committed and this server never received
// are lost. voted tells whether the directory belongs to a voter or to a worker. After a crash, call Recover again.
//
// A voter keeps its whole Raft log, including entries that it does not know to be
// committed. Somebody may have got an answer for them, so they are applied now.
func Recover(ctx context.Context, config Config, voted bool) (*Log, error) {
	config.Transport, config.Join = nil, false
	if !voted {
		return recoverWorker(ctx, config)
	}
	if err := becomeOnlyMember(config); err != nil {
		return nil, fmt.Errorf("log %s: %w", config.Dir, err)
	}
	l, err := Open(ctx, config)
	if _, short := errors.AsType[shortRaftLogError](err); short {
		// A worker was about to get a vote, and Raft had not caught up with its history yet.
		return recoverWorker(ctx, config)
	}
	return l, err
}

// shortRaftLogError says that the history has more records than the Raft log.
type shortRaftLogError struct{ error }

func (e shortRaftLogError) Unwrap() error { return e.error }

// becomeOnlyMember writes an entry after Raft's last one, in a new term. It says that this
// server is the only member. Raft uses the newest list of members in its log, committed or
// not.
//
//	entries of older terms | members: this server
func becomeOnlyMember(config Config) (err error) {
	c, err := config.withDefaults()
	if err != nil {
		return err
	}
	l := newLog(c)
	if l.lock, err = lock(c.Dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.files.close(), l.lock.Close()) }()
	if _, err := os.Stat(filepath.Join(c.Dir, stableFile)); err != nil {
		return err // openFiles would create the file
	}
	snapshots, err := openSnapshots(&c, nil)
	if err != nil {
		return err
	}
	newest, err := snapshots.newest()
	if err != nil {
		return err
	}
	if err := l.openFiles(false, snapshots); err != nil {
		return err
	}
	if err := l.checkContinuity(newest.Index); err != nil {
		return err
	}
	entries, stable, termKey := l.files.entries, l.files.stable, []byte(keyTerm)
	first, last, err := indexRange(entries)
	if err != nil {
		return err
	}
	if last <= newest.Index { // the snapshot contains all entries
		if err := entries.DeleteRange(first, last); err != nil {
			return err
		}
		last = newest.Index
	}
	term, err := stable.GetUint64(termKey)
	if err != nil {
		return err
	}
	term++
	if err := stable.SetUint64(termKey, term); err != nil {
		return err
	}
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: c.Raft.LocalID, Address: raft.ServerAddress(c.Raft.LocalID)}}}
	return entries.StoreLog(&raft.Log{Index: last + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(alone)})
}

// recoverWorker gives a follower a Raft log of its own, which continues from the follower's
// state.
func recoverWorker(ctx context.Context, config Config) (*Log, error) {
	config.NoTrailingLogs = true // see seed
	return openWith(config, func(l *Log) (err error) {
		if l.seed, err = lastState(ctx, l.config); err != nil {
			return err
		}
		if err := l.open(ctx); err != nil {
			return err
		}
		if err := l.checkpoint(l.View()); err != nil {
			return err
		}
		return l.Snapshot(ctx)
	})
}

// lastState returns the state that a follower had in force. It removes the Raft files of an
// earlier attempt.
func lastState(ctx context.Context, config Config) (state *fsm.State, err error) {
	if _, err := os.Stat(filepath.Join(config.Dir, historyDir)); errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("there is no history to recover from")
	}
	l := newLog(config)
	if err := l.openHistory(); err != nil {
		return nil, errors.Join(err, l.release())
	}
	defer func() { err = errors.Join(err, l.history.Close(), l.lock.Close()) }()
	if err := removeRaftFiles(config.Dir); err != nil {
		return nil, err
	}
	last, _ := l.history.Last()
	if last == 0 {
		return nil, errors.New("the history is empty, so there is nothing to recover")
	}
	state = l.nearestState(fsm.New(config.Cluster).View())
	if state.View().Revision() < last {
		if err := replay.Run(ctx, l.history, last, state); err != nil {
			return nil, fmt.Errorf("state at revision %d: %w", last, err)
		}
	}
	return state, nil
}
