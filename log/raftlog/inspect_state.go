package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// State returns the newest committed state that the history or Raft's files give, and changes nothing. Its revision is 0
// if there is none. With an error, it may be an older one. server is the id of the log's node.
//
// It also sets LostEntries if a voter's entries end before its history.
func (s *Stopped) State(ctx context.Context, cluster, server string) (fsm.View, error) {
	var committed, all fsm.View
	var raftErr error
	var replaying sync.WaitGroup
	replaying.Go(func() { committed, all, raftErr = s.replayEntries(ctx, cluster) })
	view, err := s.replayHistory(ctx, cluster)
	replaying.Wait()

	votes := slices.ContainsFunc(s.Voters, func(m Member) bool { return m.ID == server })
	if votes && len(s.Voters) == 1 {
		committed = all
	}
	switch failed := errors.Join(err, raftErr, ctx.Err()); {
	case errors.Is(failed, log.ErrUpgradeNeeded), ctx.Err() != nil:
		return fsm.New(cluster).View(), failed
	case all.Revision() == view.Revision() && !slices.Equal(all.TableHashes(), view.TableHashes()):
		return view, fmt.Errorf("at revision %d, the history and the Raft log of %s give different states", view.Revision(), s.dir)
	case committed.Revision() > view.Revision():
		return committed, raftErr
	case raftErr == nil && votes && all.Revision() < view.Revision():
		short := fmt.Errorf("it ends at revision %d, but the history at %d", all.Revision(), view.Revision())
		s.LostEntries = cmp.Or(s.LostEntries, damaged(filepath.Join(s.dir, walDir), short))
	}
	return view, err
}

// replayHistory replays the history up to its end, or its first damage.
func (s *Stopped) replayHistory(ctx context.Context, cluster string) (_ fsm.View, err error) {
	l := &Log{config: Config{Logger: slog.New(slog.DiscardHandler)}} // Open reports damage
	empty := fsm.New(cluster).View()
	l.history, err = history.OpenReadOnly(filepath.Join(s.dir, historyDir), l.config.Logger)
	if err != nil {
		return empty, err
	}
	defer l.history.Close()
	state := l.nearestState(empty)
	checkpoint := state.View()
	last, _ := l.history.Last()
	if last <= checkpoint.Revision() {
		return checkpoint, nil
	}
	err = replay.Run(ctx, l.history, last, state)
	view := state.View()
	if err != nil {
		if record, failed := l.history.Record(ctx, view.Revision()); failed != nil || record.Chain != view.Chain() {
			return checkpoint, err
		}
	}
	return view, err
}

// replayEntries returns the state after the entries that are known to be committed, and that after all.
func (s *Stopped) replayEntries(ctx context.Context, cluster string) (committed, all fsm.View, err error) {
	m := machine{state: fsm.New(cluster)}
	committed = m.state.View()
	if s.snapshot.Index > 0 {
		m.state, err = readState(os.Open(s.statePath()))
		if err != nil {
			return committed, committed, err
		}
		committed = m.state.View()
	}
	err = s.readEntries(func(e *raft.Log) (err error) {
		if e.Type == raft.LogCommand {
			m.records = m.records[:0]
			_, err = m.apply(e.Data)
		}
		if e.Index == s.committed && err == nil {
			committed = m.state.View()
		}
		return cmp.Or(err, ctx.Err())
	})
	if err != nil {
		return committed, committed, err
	}
	return committed, m.state.View(), nil
}
