package raftlog

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog/wal"
)

// store is Raft's log and stable store. Raft panics when it cannot read an entry or save
// its term. Instead, store stops the node and keeps the cause.
type store struct {
	*wal.Store       // entries
	raft.StableStore // term and vote
	snapshots        newestSnapshot
	progress         *progress
	stop             func(error)
	restartRaft      func()                    // starts Raft again with the data on disk
	refusalReason    func() error              // says why this server takes no entries, or returns nil
	writeTimeout     time.Duration             // how long a write may take
	writing          atomic.Pointer[time.Time] // start of the current write, or nil
	installed        atomic.Bool               // a snapshot of another server was installed, and no entry was stored after it
	truncated        atomic.Bool               // entries were removed at the end, and none was stored after that
	abstains         atomic.Bool               // see Config.Abstain
	recent           logCache
	last             time.Time    // when entries were stored last; only Raft's own goroutine uses it
	gap              atomic.Int64 // nanoseconds between the last two times that entries were stored
	// sendAhead sends entries that a leader is about to store. It returns true if another
	// server may get them even if this server cannot store them.
	sendAhead func([]*raft.Log) bool
	// running is set when Raft's goroutines have started. Before that, NewRaft panics
	// inside Open, which recovers the panic.
	running atomic.Bool
}

// The keys under which Raft stores its term, and the term of its last vote.
const keyTerm, keyVote = "CurrentTerm", "LastVoteTerm"

var errAbstains = errors.New("this server does not vote until it knows that its log is not an old copy")

var (
	_ raft.MonotonicLogStore = (*store)(nil)
	_ raft.LogStore          = (*store)(nil)
	_ raft.StableStore       = (*store)(nil)
)

// hangs tells whether the disk has needed too long for the current write.
func (s *store) hangs() bool { return s.hangsFor() > 0 }

// hangsFor returns how long the disk has needed for the current write, or 0 if that is not too long.
func (s *store) hangsFor() time.Duration {
	since := s.writing.Load()
	if since == nil || time.Since(*since) <= s.writeTimeout {
		return 0
	}
	return time.Since(*since)
}

// timeWrite lets hangsFor see a write that begins now, unless it sees an older one.
func (s *store) timeWrite() (ended func()) {
	began := new(time.Now())
	s.writing.CompareAndSwap(nil, began)
	return func() { s.writing.CompareAndSwap(began, nil) }
}

// GetLog reads one entry. For the last entry of the newest snapshot it returns only the
// term. Raft needs that to find where its own entries begin to differ from the leader's.
func (s *store) GetLog(index uint64, entry *raft.Log) error {
	if s.recent.get(index, entry) {
		return nil
	}
	err := s.Store.GetLog(index, entry)
	if errors.Is(err, raft.ErrLogNotFound) {
		if newest, problem := s.snapshots.newest(); problem == nil && newest.Index == index {
			*entry = raft.Log{Index: index, Term: newest.Term, Type: raft.LogNoop}
			return nil
		}
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		err = fmt.Errorf("read Raft entry %d: %w", index, err)
		s.fatal(err)
	}
	return err
}

// StoreLog makes one entry durable.
func (s *store) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// StoreLogs makes entries durable. If it cannot, it stops the node. Otherwise Raft would
// step down, elect itself again and fail to save its term.
func (s *store) StoreLogs(entries []*raft.Log) error {
	if err := s.refusalReason(); err != nil {
		if s.truncated.Swap(false) { // Raft would continue from the index of the last removed entry
			s.restartRaft()
		}
		return err
	}
	began := time.Now()
	s.gap.Store(int64(began.Sub(s.last)))
	s.last = began
	s.writing.Store(&began)
	elsewhere := s.sendAhead(entries)
	if elsewhere {
		runtime.Gosched() // otherwise the write below would delay the goroutines that send the entries
	}
	err := s.Store.StoreLogs(entries)
	if err == nil {
		err = s.progress.markStored(positionOf(entries[len(entries)-1]))
	}
	s.writing.Store(nil)
	s.installed.Store(false)
	s.truncated.Store(false)
	if err != nil {
		err = fmt.Errorf("store Raft entry %d: %w", entries[0].Index, wrapDiskError(err))
		if elsewhere {
			err = fmt.Errorf("%w: %w", log.ErrUncertain, err)
		}
		s.stop(err)
		return err
	}
	s.recent.add(entries)
	return nil
}

// DeleteRange removes entries. After Raft has installed a snapshot of another server, it
// deletes all entries, but continues from the index of the last deleted one
// (hashicorp/raft#697):
//
//	the snapshot      |------------------------|
//	our entries            |-------------------|-----------|
//
// So DeleteRange keeps the entries after the snapshot if they continue it, because this
// server may have told a leader that it has them. If they do not continue it, DeleteRange
// removes them all and starts Raft again.
func (s *store) DeleteRange(low, high uint64) error {
	s.recent.clear()
	newest, err := s.snapshots.newest()
	if err != nil {
		return err
	}
	if high <= newest.Index { // the snapshot contains these entries
		return s.Store.DeleteRange(low, high)
	}
	if err := s.progress.forgetStored(); err != nil {
		return err
	}
	if !s.installed.Load() { // a leader has other entries with these indexes
		s.truncated.Store(true)
		return s.Store.DeleteRange(low, high)
	}
	s.installed.Store(false)
	var last raft.Log
	err = s.Store.GetLog(newest.Index, &last)
	if err == nil && last.Term == newest.Term || low == newest.Index+1 {
		return s.Store.DeleteRange(low, newest.Index)
	}
	if err := s.Store.DeleteRange(low, high); err != nil {
		return err
	}
	s.restartRaft()
	return nil
}

// Set makes a value of Raft durable.
func (s *store) Set(key, value []byte) error {
	defer s.timeWrite()()
	return s.checkStored(key, 0, s.StableStore.Set(key, value))
}

// SetUint64 makes a number of Raft durable, for example its term.
func (s *store) SetUint64(key []byte, value uint64) error {
	if s.abstains.Load() && string(key) == keyVote {
		return errAbstains // Raft gives no vote that it cannot store, not even to itself
	}
	defer s.timeWrite()()
	return s.checkStored(key, value, s.StableStore.SetUint64(key, value))
}

// checkStored ends a write to raft.db, whose numbers are all terms.
func (s *store) checkStored(key []byte, term uint64, err error) error {
	if err == nil {
		err = s.progress.markTerm(term)
	}
	if err != nil {
		err = fmt.Errorf("store Raft's %s: %w", key, wrapDiskError(err))
		s.fatal(err)
	}
	return err
}

// fatal stops the node. If one of Raft's goroutines calls it, fatal also ends that
// goroutine, which would panic because of the error.
func (s *store) fatal(err error) {
	s.stop(err)
	if s.running.Load() {
		runtime.Goexit()
	}
}

// wrapDiskError adds the errors of package log, which callers know, to those of the disk.
func wrapDiskError(err error) error {
	if durable.IsFull(err) && !errors.Is(err, log.ErrNoSpace) {
		return fmt.Errorf("%w: %w", log.ErrNoSpace, err)
	}
	return err
}
