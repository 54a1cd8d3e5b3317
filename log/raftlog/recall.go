package raftlog

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
)

// publishLastState publishes the state that this server had when it stopped. Raft starts with the newest snapshot, and
// applies later entries only after a leader has said which of them are committed. All records in history were
// committed, so their state can be shown at once. Raft applies them again later, and machine.compare checks that it
// gets the same.
//
//	the snapshot     end of history          committed
//	      |---- recalled ----|---- shown as Raft applies it ----
func (l *Log) publishLastState(ctx context.Context) error {
	from := l.View()
	last, _ := l.history.Last()
	if last <= from.Revision() {
		return nil
	}
	state := l.nearestState(from)
	err := replay.Run(ctx, l.history, last, state)
	if ctx.Err() != nil || errors.Is(err, log.ErrUpgradeNeeded) {
		return err // an older version must not show an older state than the one in force
	}
	view := state.View()
	if err != nil {
		l.config.Logger.Warn("the state that was in force cannot be read from the history; an older one is in force until there is a leader",
			"in_force", last, "revision", view.Revision(), "error", err)
	}
	l.publish(view, nil)
	return nil
}

// applyCommitted gives the history the records that it has lost, from entries that this server has applied before. It needs
// no leader, so voters whose histories are all damaged still elect one.
func (l *Log) applyCommitted() error {
	var entry raft.Log
	inLog := l.files.entries.GetLog(l.committed.At.Index, &entry) == nil && entry.Term == l.committed.At.Term
	if !inLog || l.View().Revision() >= l.committed.Revision {
		return nil
	}
	l.shutdownRaft()
	if err := l.shutdown.Error(); err != nil {
		return err
	}
	select {
	case <-l.restarts: // Raft has asked for that meanwhile
	default:
	}
	return cmp.Or(l.replayUpTo(entry.Index), l.restartRaft())
}

// replayUpTo does what Raft does at its start, while it is stopped.
func (l *Log) replayUpTo(last uint64) error {
	m := l.machine
	m.state = fsm.New(l.config.Cluster)
	l.store.running.Store(false)
	newest, err := l.snapshots.newest()
	if err = cmp.Or(err, m.endReplay()); err != nil {
		return err
	}
	if newest.Index > 0 {
		_, snapshot, err := l.snapshots.Open(newest.ID)
		if err != nil {
			return err
		}
		if err := m.Restore(snapshot); err != nil {
			return err
		}
	}
	for index := newest.Index + 1; index <= last && l.Err() == nil; index++ {
		entry := new(raft.Log)
		if err := l.files.entries.GetLog(index, entry); err != nil {
			return err
		}
		m.Apply(entry)
	}
	l.heal()
	return l.Err()
}

// nearestState returns the newest usable checkpoint after a state, or a copy of that state.
func (l *Log) nearestState(from fsm.View) *fsm.State { return l.nearestStateUpTo(from, math.MaxUint64) }

func (l *Log) nearestStateUpTo(from fsm.View, last log.Revision) *fsm.State {
	for _, at := range slices.Backward(l.history.Checkpoints()) {
		if at > last {
			continue
		}
		if at <= from.Revision() {
			break
		}
		state, err := readState(l.history.OpenCheckpoint(at))
		if err == nil {
			return state
		}
		l.config.Logger.Warn("a checkpoint is not used", "revision", at, "error", err)
	}
	return fsm.Resume(from)
}

// readState takes the results of a call that opens a snapshot. It reads the snapshot, and closes it.
func readState(r io.ReadCloser, err error) (*fsm.State, error) {
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return replay.ReadSnapshot(r)
}

// publish publishes a view and the records that led to it, unless readers already have a later
// one: the state that they see never goes back.
func (l *Log) publish(view fsm.View, records []log.Record) {
	l.publishMu.Lock()
	defer l.publishMu.Unlock()
	head, _ := l.feed.last()
	if view.Revision() <= head {
		return
	}
	l.view.Store(&view)
	if n := int(view.Revision() - head); n <= len(records) {
		l.feed.publish(records[len(records)-n:])
	} else {
		l.feed.reset(view.Revision(), view.Chain())
	}
}
