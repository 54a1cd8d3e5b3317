package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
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
// It also sets LostEntries if a voter's entries end before its history, and finds out what a repair would keep.
func (s *Stopped) State(ctx context.Context, cluster, server string) (fsm.View, error) {
	view, known, err := s.intactState(ctx, cluster, server)
	if s.LostEntries == nil || errors.Is(err, log.ErrUpgradeNeeded) {
		return view, err
	}
	known, failed := s.findSalvage(ctx, known)
	if failed != nil {
		return view, failed
	}
	if known.Revision() > view.Revision() {
		view = known
	}
	if s.salvage != nil && s.isOnlyVoter(server) && s.salvage.all.Revision() > view.Revision() {
		return s.salvage.all, nil
	}
	return view, err
}

func (s *Stopped) isOnlyVoter(server string) bool {
	return len(s.Voters) == 1 && s.Voters[0].ID == server
}

// intactState ignores the entries after a damaged one. known is the state that the history gives.
func (s *Stopped) intactState(ctx context.Context, cluster, server string) (_, known fsm.View, _ error) {
	var committed, all fsm.View
	var raftErr error
	var replaying sync.WaitGroup
	replaying.Go(func() { committed, all, raftErr = s.replayEntries(ctx, cluster) })
	view, err := s.replayHistory(ctx, cluster, math.MaxUint64)
	replaying.Wait()

	votes := slices.ContainsFunc(s.Voters, func(m Member) bool { return m.ID == server })
	if s.isOnlyVoter(server) {
		committed = all
	}
	awaitsEntries := s.last.before(s.marks.term.Had)
	switch failed := errors.Join(err, raftErr, ctx.Err()); {
	case errors.Is(failed, log.ErrUpgradeNeeded), ctx.Err() != nil:
		return fsm.New(cluster).View(), view, failed
	case all.Revision() == view.Revision() && !slices.Equal(all.TableHashes(), view.TableHashes()):
		return view, view, fmt.Errorf("at revision %d, the history and the Raft log of %s give different states", view.Revision(), s.dir)
	case committed.Revision() > view.Revision():
		return committed, view, raftErr
	case awaitsEntries:
	case raftErr == nil && votes && all.Revision() < view.Revision():
		short := fmt.Errorf("it ends at revision %d, but the history at %d", all.Revision(), view.Revision())
		s.LostEntries = cmp.Or(s.LostEntries, damaged(filepath.Join(s.dir, walDir), short))
	}
	return view, view, err
}

var quiet = slog.New(slog.DiscardHandler)

// replayHistory replays the history up to a revision, its end, or its first damage.
func (s *Stopped) replayHistory(ctx context.Context, cluster string, upTo log.Revision) (_ fsm.View, err error) {
	l := &Log{config: Config{Logger: quiet}} // Open reports damage
	empty := fsm.New(cluster).View()
	l.history, err = history.OpenReadOnly(filepath.Join(s.dir, historyDir), l.config.Logger)
	if err != nil {
		return empty, err
	}
	defer l.history.Close()
	return continueReplay(ctx, l.history, l.nearestStateUpTo(empty, upTo), upTo)
}

// continueReplay is replayHistory from some state on.
func continueReplay(ctx context.Context, h *history.History, state *fsm.State, upTo log.Revision) (fsm.View, error) {
	start := state.View()
	last, _ := h.Last()
	last = min(last, upTo)
	if last <= start.Revision() {
		return start, nil
	}
	err := replay.Run(ctx, h, last, state)
	damage, isDamaged := errors.AsType[*log.CorruptError](err)
	if isDamaged && damage.Revision > state.View().Revision()+1 { // the replay has read ahead
		err = errors.Join(err, replay.Run(ctx, h, damage.Revision-1, state))
	}
	view := state.View()
	if err != nil {
		if record, failed := h.Record(ctx, view.Revision()); failed != nil || record.Chain != view.Chain() {
			return start, err
		}
	}
	return view, err
}

// replayEntries returns the state after the entries that are known to be committed, and that after all.
func (s *Stopped) replayEntries(ctx context.Context, cluster string) (committed, all fsm.View, err error) {
	var m machine
	m.state, err = s.snapshotState(cluster)
	if err != nil {
		committed = fsm.New(cluster).View()
		return committed, committed, err
	}
	committed = m.state.View()
	_, err = s.readEntries(func(e *raft.Log) (err error) {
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

// snapshotState returns the state with which Raft would start.
func (s *Stopped) snapshotState(cluster string) (*fsm.State, error) {
	if s.snapshot.Index == 0 {
		return fsm.New(cluster), nil
	}
	return readState(os.Open(s.statePath()))
}
