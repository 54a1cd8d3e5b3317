package raftlog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// merger follows the events through a history and a Raft log that are both damaged, at different places. It trusts the
// records that it computes from entries only if they lead to a chain value of the history or of a mark.
//
//	history    |------| damage |-------------| damage
//	entries    |-------------------| damage |---------| mark
type merger struct {
	*Stopped
	history *history.History
	// known is the state up to which all records are found. missing are those of them that the history lacks.
	known   fsm.View
	missing []log.Record
}

// mergeEntries continues the history's last readable state with intact entries. It notes the records that the history lacks.
func (s *Stopped) mergeEntries(ctx context.Context, known fsm.View, runs [][]*raft.Log) fsm.View {
	h, err := history.OpenReadOnly(filepath.Join(s.dir, historyDir), quiet)
	if err != nil {
		return known // only the entries count
	}
	defer h.Close()
	m := merger{Stopped: s, history: h, known: known}
	last, _ := h.Last()
	if known.Revision() < last {
		m.skipToSnapshot(ctx, last)
	}
	for _, run := range runs {
		if m.known.Revision() < max(last, s.marks.committed().Revision) {
			m.cross(ctx, run)
		}
	}
	s.missingRecords = m.missing
	return m.known
}

// skipToSnapshot passes damage in the history that is older than Raft's snapshot.
func (m *merger) skipToSnapshot(ctx context.Context, last log.Revision) {
	state, err := m.snapshotState(m.known.Cluster())
	if err != nil {
		return // the snapshot is damaged too
	}
	at := state.View().Revision()
	if at > m.known.Revision() && at <= last && m.agrees(ctx, state.View()) {
		m.known, _ = continueReplay(ctx, m.history, state, math.MaxUint64) // it ends at the next damage
	}
}

// cross applies the committed entries of a run that continue the known state, and then the history after them.
func (m *merger) cross(ctx context.Context, run []*raft.Log) {
	run, base := m.align(ctx, run)
	last, _ := m.history.Last()
	committed := m.marks.committed()
	replica := machine{state: fsm.Resume(base)}
	for _, e := range run {
		if e.Index > committed.At.Index && replica.state.View().Revision() >= last {
			break
		}
		if e.Type != raft.LogCommand {
			continue
		}
		if _, err := replica.apply(e.Data); err != nil || ctx.Err() != nil {
			return
		}
	}
	reached := replica.state.View()
	if reached.Revision() <= m.known.Revision() || !m.agrees(ctx, reached) {
		return
	}
	for _, r := range replica.records {
		_, err := m.history.Record(ctx, r.Revision)
		if err != nil && r.Revision > m.known.Revision() {
			m.missing = append(m.missing, r)
		}
	}
	m.known, _ = continueReplay(ctx, m.history, replica.state, math.MaxUint64) // it ends at the next damage
}

// align returns the entries of a run from that with the last known event on, and the state before this entry. If the run
// lacks that event, it may begin just after it.
func (m *merger) align(ctx context.Context, run []*raft.Log) ([]*raft.Log, fsm.View) {
	isIn := func(e *raft.Log, event []byte) bool { return len(event) > 0 && bytes.Contains(e.Data, event) }
	eventAt := func(revision log.Revision) []byte {
		r, _ := m.history.Record(ctx, revision) // a damaged record is in no entry
		return r.Event
	}
	before := m.known.Revision()
	lastKnown := eventAt(before)
	first := slices.IndexFunc(run, func(e *raft.Log) bool { return isIn(e, lastKnown) })
	if first < 0 {
		return run, m.known
	}
	for before > 0 && isIn(run[first], eventAt(before)) {
		before--
	}
	base, _ := m.replayHistory(ctx, m.known.Cluster(), before) // the chain value shows whether it has worked
	if base.Revision() != before {
		return run[first+1:], m.known // the history has earlier damage; the entry may be complete in it
	}
	return run[first:], base
}

// agrees reports whether a mark or a record of the history confirms the chain value of a state.
func (m *merger) agrees(ctx context.Context, v fsm.View) bool {
	if slices.ContainsFunc(m.marks.applied[:], func(mark appliedMark) bool { return mark.Chain == v.Chain() }) {
		return true
	}
	same, err := m.history.Record(ctx, v.Revision())
	if err == nil {
		return same.Chain == v.Chain()
	}
	next, err := m.history.Record(ctx, v.Revision()+1)
	return err == nil && next.Chain == log.Next(v.Chain(), log.Leaf(next.Event))
}

// restoreRecords gives the history the records that only entries have, before a repair replaces these.
func (s *Stopped) restoreRecords() (err error) {
	if len(s.missingRecords) == 0 {
		return nil
	}
	h, err := history.Open(filepath.Join(s.dir, historyDir), 0, quiet)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.Close()) }()
	last, _ := h.Last()
	inside, _ := slices.BinarySearchFunc(s.missingRecords, last+1, func(r log.Record, at log.Revision) int {
		return cmp.Compare(r.Revision, at)
	})
	if _, err := h.Heal(s.missingRecords[:inside]); err != nil {
		return err
	}
	return cmp.Or(h.Append(s.missingRecords[inside:]), h.Sync())
}
