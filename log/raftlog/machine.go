package raftlog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// machine applies committed entries to the state, and passes their records to history and
// readers. It makes no decisions. Raft calls all methods except Persist from one goroutine.
type machine struct {
	log   *Log
	state *fsm.State

	records []log.Record    // of the entries that are being applied
	applied []appliedEntry  // the same entries with their results
	replay  *history.Cursor // during a replay: the position in the existing history; else nil

	unsaved snapshotTrigger
	mark    appliedMark // of the last entry that was applied

	missed      []log.Record // replayed records that history cannot read; they are copies
	missedBytes int
}

// maxMissed limits how many bytes one start restores to history. The next start restores
// the rest.
const maxMissed = 256 << 20

// appliedEntry has the results of one entry's events. entry is nil if this node did not propose the entry.
type appliedEntry struct {
	entry   *entry
	results []log.Result
}

var _ raft.BatchingFSM = (*machine)(nil)

// Apply applies one entry; see ApplyBatch.
func (m *machine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies entries and answers those that this node has proposed. They are
// durable, so the next one can be proposed. After an error, nothing more is applied, and
// the node stops.
func (m *machine) ApplyBatch(entries []*raft.Log) []any {
	m.applied = m.applied[:0]
	for _, entry := range entries {
		m.applied = append(m.applied, appliedEntry{m.log.flight.takeByData(entry.Data), nil})
	}
	err := m.applyAll(entries)
	if err != nil {
		m.log.fail(err)
	}
	for i := range m.applied {
		if l := &m.applied[i]; l.entry != nil {
			m.log.answerEntry(l.entry, l.results, err)
		}
	}
	clear(m.applied)
	return make([]any, len(entries))
}

// applyAll applies entries, stores their results in m.answered, and then publishes the new state to readers.
func (m *machine) applyAll(entries []*raft.Log) error {
	if err := m.log.Err(); err != nil {
		return err
	}
	m.records = m.records[:0]
	for i, entry := range entries {
		if entry.Type == raft.LogConfiguration {
			m.mark.members, m.mark.MembersIndex = entry.Data, entry.Index
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		results, err := m.apply(entry.Data)
		if err != nil {
			return m.entryError(entry.Index, err)
		}
		m.applied[i].results = results
		m.unsaved.add(&m.log.config, len(results), len(entry.Data))
	}
	if err := m.markApplied(positionOf(entries[len(entries)-1])); err != nil || len(m.records) == 0 {
		return err
	}
	if err := m.appendHistory(m.records); err != nil {
		return err
	}
	if head, _ := m.log.feed.last(); m.records[len(m.records)-1].Revision > head {
		m.log.publish(m.state.View(), m.records)
	}
	return nil
}

func (m *machine) markApplied(at position) error {
	view := m.state.View()
	m.mark.At, m.mark.Revision, m.mark.Chain = at, view.Revision(), view.Chain()
	return m.log.files.progress.markApplied(m.mark)
}

// entryError adds the entry to an error and, if it is damaged, the file and the remedy.
func (m *machine) entryError(index uint64, err error) error {
	if errors.Is(err, log.ErrCorrupt) {
		return fmt.Errorf("apply Raft entry %d of %s: %w; restore the directory from a copy", index, filepath.Join(m.log.config.Dir, walDir), err)
	}
	return fmt.Errorf("apply Raft entry %d: %w", index, err)
}

// apply applies the events of one entry.
func (m *machine) apply(data []byte) ([]log.Result, error) {
	events, groups, err := log.DecodeBatch(data)
	if err != nil {
		return nil, err
	}
	results := make([]log.Result, 0, len(events))
	for len(events) > 0 {
		n := 1
		if len(groups) > 0 {
			n, groups = groups[0], groups[1:]
		}
		if n > 1 {
			records, answers, err := m.state.ApplyGroup(events[:n])
			if err != nil {
				return nil, err
			}
			m.records, results = append(m.records, records...), append(results, answers...)
		} else {
			record, result, err := m.state.Apply(events[0])
			if err != nil {
				return nil, err
			}
			if record.Revision != 0 {
				m.records = append(m.records, record)
			}
			results = append(results, result)
		}
		events = events[n:]
	}
	return results, nil
}

// appendHistory appends records to history. During a replay, existing records must be the same.
//
//	snapshot       history's last        Raft's last
//	    |---- compared ----|---- appended ----|
func (m *machine) appendHistory(records []log.Record) error {
	last, _ := m.log.history.Last()
	known := 0
	for known < len(records) && records[known].Revision <= last {
		if err := m.compare(&records[known]); err != nil {
			return err
		}
		known++
	}
	if known == len(records) && (known == 0 || records[known-1].Revision < last) {
		return nil
	}
	if err := m.endReplay(); err != nil || known == len(records) {
		return err
	}
	m.log.heal()
	return wrapDiskError(m.log.publishIfSlow(m.state.View(), records, func() error { return m.log.appendHistory(records[known:]) }))
}

// compare compares a replayed record with that in history. If history has lost the record, compare accepts the replayed
// one, because the Raft log has its own checksum, and stores it for heal.
func (m *machine) compare(replayed *log.Record) (err error) {
	if m.replay == nil {
		m.replay, err = m.log.history.Cursor(replayed.Revision)
		if errors.Is(err, log.ErrCompacted) {
			return nil // the earlier files are missing, which history.Open has logged
		}
		if err != nil {
			return err
		}
	}
	kept, err := m.replay.Next()
	if errors.Is(err, log.ErrCompacted) {
		return m.endReplay() // retention has just deleted it
	}
	if errors.Is(err, log.ErrCorrupt) {
		m.keepMissed(replayed)
		return m.endReplay()
	}
	if err != nil {
		return err
	}
	return m.log.compareRecord(&kept, replayed.Revision, replayed.Chain, replayed.TimeNS, "replay of the Raft log")
}

func (m *machine) keepMissed(r *log.Record) {
	if m.missedBytes += len(r.Event); m.missedBytes > maxMissed {
		return
	}
	kept := *r
	kept.Event = bytes.Clone(r.Event)
	m.missed = append(m.missed, kept)
}

// heal gives history the replayed records that it could not read. If that fails, they stay lost, and history reports
// them as lost.
func (l *Log) heal() {
	missed := l.machine.missed
	if l.machine.missed = nil; len(missed) == 0 {
		return
	}
	err := errors.New("records are being fetched from another voter") // perhaps into the same file
	if l.backfill.mu.TryLock() {
		defer l.backfill.mu.Unlock()
		err = l.CheckSpace()
	}
	if err == nil {
		var healed []history.Lost
		healed, err = l.history.Heal(missed)
		for _, r := range healed {
			l.config.Logger.Info("restored damaged records of the history from the Raft log; the damaged file is kept beside it", "first", r.First, "last", r.Last)
		}
	}
	if err != nil {
		l.config.Logger.Warn("cannot restore lost records of the history from the Raft log; the next start tries again", "error", err)
	}
}

func (m *machine) endReplay() error {
	if m.replay == nil {
		return nil
	}
	err := m.replay.Close()
	m.replay = nil
	return err
}

// compareRecord compares a stored record with the values from another source.
func (l *Log) compareRecord(kept *log.Record, revision log.Revision, chain log.Hash, timeNS int64, source string) error {
	var problem string
	switch {
	case kept.Revision != revision:
		problem = fmt.Sprintf("has revision %d", kept.Revision)
	case kept.Chain != chain:
		problem = fmt.Sprintf("has chain value %s, but the %s gives %s", kept.Chain, source, chain)
	case kept.TimeNS != timeNS:
		problem = fmt.Sprintf("has time %d, but the %s gives %d", kept.TimeNS, source, timeNS)
	default:
		return nil
	}
	return &log.CorruptError{Revision: revision, What: fmt.Sprintf(
		"the record in history %s; history and Raft log of %s do not belong together; restore both from the same copy", problem, l.config.Dir)}
}

// Restore replaces the state with a snapshot. If records of the history before it are
// missing or damaged, it records the loss and continues.
func (m *machine) Restore(r io.ReadCloser) error {
	defer r.Close()
	err := m.restore(r)
	if err != nil {
		m.log.fail(fmt.Errorf("restore the newest snapshot in %s: %w", m.log.config.Dir, err))
	}
	return err
}

func (m *machine) restore(r io.Reader) error {
	state, err := replay.ReadSnapshot(r)
	if err != nil {
		return err
	}
	view := state.View()
	if view.Cluster() != m.log.config.Cluster {
		return fmt.Errorf("it belongs to cluster %q, but this node to cluster %q; choose another directory or correct the name", view.Cluster(), m.log.config.Cluster)
	}
	// Raft calls this when it starts, or with a snapshot from another server.
	sent := m.log.store.running.Load()
	if sent { // before the gap exists, or a backfill that is under way would give it up as lost
		m.log.backfill.installed.Store(uint64(view.Revision()))
		defer m.log.backfill.due.wake()
	}
	if last, _ := m.log.history.Last(); last == 0 && sent {
		err = m.log.resumeHistoryAt(view)
	} else if err = m.log.matchHistory(view); err == nil {
		err = m.log.checkpointAfterGap(view)
	}
	if err != nil {
		return err
	}
	if m.state = state; sent {
		m.log.store.installed.Store(true)
	} else {
		m.log.restored = view.Revision()
	}
	m.log.publish(view, nil)
	newest, err := m.log.snapshots.newest()
	if err != nil {
		return err
	}
	m.mark.members, m.mark.MembersIndex = raft.EncodeConfiguration(newest.Configuration), newest.ConfigurationIndex
	return cmp.Or(m.markApplied(position{newest.Term, newest.Index}), m.endReplay())
}

// matchHistory checks that history matches a state. If history ends earlier, it continues after
// that state.
func (l *Log) matchHistory(view fsm.View) error {
	if last, _ := l.history.Last(); view.Revision() > last {
		return l.history.Skip(view.Revision(), view.Chain())
	}
	if view.Revision()+1 < l.history.First() || view.Revision() == 0 {
		return nil
	}
	if view.Revision()+1 == l.history.First() {
		if before := l.history.ChainBeforeFirst(); before != view.Chain() {
			return l.compareRecord(&log.Record{Revision: view.Revision(), TimeNS: view.TimeNS(), Chain: before}, view.Revision(), view.Chain(), view.TimeNS(), "snapshot")
		}
		return nil
	}
	kept, err := l.history.Record(context.Background(), view.Revision())
	if errors.Is(err, log.ErrCorrupt) {
		return nil // the record is lost, but its neighbours show that this is the right history
	}
	if err != nil {
		return err
	}
	return l.compareRecord(&kept, view.Revision(), view.Chain(), view.TimeNS(), "snapshot")
}

// checkpointAfterGap writes a checkpoint of a state after lost records, because no replay
// can cross the gap. If the disk is full, the maintenance of the history does it later.
func (l *Log) checkpointAfterGap(view fsm.View) error {
	var missing log.Revision
	for _, r := range append(l.history.Awaited(), l.history.Lost()...) {
		missing = max(missing, r.Last)
	}
	if missing == 0 || missing > view.Revision() {
		return nil
	}
	for _, at := range l.history.Checkpoints() {
		if at >= missing {
			return nil
		}
	}
	if err := l.CheckSpace(); err != nil {
		l.config.Logger.Warn("cannot write a checkpoint after the lost records of the history", "error", err)
		return nil
	}
	return l.writeCheckpoint(view, unlimited)
}

// Snapshot returns the current state.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	// Raft counts later entries as applied, even after an error. So a snapshot would skip
	// them for ever.
	if err := m.log.Err(); err != nil {
		return nil, err
	}
	m.unsaved.reset()
	return &snapshot{m.log, m.state.View()}, nil
}

// snapshot writes a state. After that, Raft may compact its log.
type snapshot struct {
	log  *Log
	view fsm.View
}

// Persist first makes history durable up to the state.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	err := s.log.config.checkSpace(s.log.config.ReserveBytes)
	if err == nil {
		err = s.log.history.Sync()
	}
	if synced := s.log.history.Synced(); err == nil && synced < s.view.Revision() {
		err = fmt.Errorf("history is durable up to revision %d, but the snapshot has %d", synced, s.view.Revision())
	}
	if err == nil {
		err = s.log.encoder(s.view)(&reserveWriter{w: sink, c: &s.log.config})
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// Release does nothing, because the garbage collector frees a view.
func (s *snapshot) Release() {}
