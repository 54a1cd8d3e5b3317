package raftlog

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog/wal"
)

// Damage returns why Raft's files cannot be used as they are, or nil.
func (s *Stopped) Damage() error { return cmp.Or(s.LostEntries, s.LostTerm) }

// MayHaveLost reports whether [Stopped.State] must be called before the files are used. It may find damage.
func (s *Stopped) MayHaveLost() bool { return s.Damage() != nil || s.torn }

// NeedsRepair is also true for files that may be intact: an unfinished write can look like damage.
func (s *Stopped) NeedsRepair() bool {
	return s.Damage() != nil || s.termChanged || s.mayBeDamaged()
}

// mayBeDamaged reports whether the remains of the last write could be an entry that this server has acknowledged to others.
func (s *Stopped) mayBeDamaged() bool {
	unacknowledged := s.marks.current() && s.marks.stored.Last == s.last
	return s.torn && !unacknowledged && len(s.Voters) > 1
}

// Salvaged reports whether [Stopped.Repair] keeps all that the history has. Call [Stopped.State] first.
func (s *Stopped) Salvaged() bool { return s.LostEntries == nil || s.salvage != nil }

// Repairable reports whether the server can continue in its cluster after [Stopped.Repair]. Call [Stopped.State] first.
func (s *Stopped) Repairable() bool {
	if !s.Salvaged() {
		return false
	}
	knowsTerm := s.LostTerm == nil || (s.marks.term.Term > 0 && s.marks.term.Term >= s.lastTerm)
	switch {
	case !knowsTerm:
		return false
	case s.salvage == nil || len(s.Voters) > 1:
		return true
	case s.marks.current() && s.members == 1: // it answers only after an entry is applied
		return !s.salvage.end().before(s.marks.committed().At)
	}
	return !s.salvage.end().before(s.had()) // no other voter can send what is lost
}

// Recorded returns a revision that the history has had, or 0 if that is unknown.
func (s *Stopped) Recorded() log.Revision {
	if !s.marks.current() {
		return 0 // a power loss may have taken the last records
	}
	return s.marks.applied[1-s.marks.newest()].Revision
}

// nextTerm is later than each term in which this server may have voted, or acknowledged an entry.
func (s *Stopped) nextTerm() uint64 { return max(s.term, s.marks.term.Term, s.lastTerm) + 1 }

// had returns the end of the log before the damage. If that is unknown, it is the start of the next term, whose leader
// has all committed entries.
func (s *Stopped) had() position {
	switch {
	case s.salvage != nil && s.salvage.had != position{}:
		return later(s.salvage.had, s.marks.committed().At)
	case s.salvage != nil || s.mayBeDamaged():
		return position{Term: s.nextTerm()}
	}
	return position{}
}

// Repair rebuilds Raft's files from their intact parts and the history (ADR 163). It needs [Stopped.Salvaged]. Unless the
// files are [Stopped.Repairable], only [Recover] may open them. After a crash, inspect and repair them again.
func (s *Stopped) Repair(ctx context.Context) (err error) {
	held, err := lock(s.dir)
	if err != nil {
		return err
	}
	var p progress
	defer func() { err = errors.Join(wrapDiskError(err), p.close(), held.Close()) }()
	had := s.had()
	err = s.renewTerm(had)
	if durable.IsFull(err) && s.Damage() == nil && !s.mayBeDamaged() {
		return nil // raft.db can be read
	}
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(s.dir, walDir)); err != nil {
		return nil // the entries are still in raft.db
	}
	if err := p.open(s.dir); err != nil {
		return err
	}
	p.term.Had = later(p.term.Had, had)
	if err := p.markTerm(s.term); err != nil || s.salvage == nil {
		return err
	}
	if err := s.restoreRecords(); err != nil {
		return err
	}
	if err := s.replaceSnapshot(); err != nil {
		return err
	}
	if err := wal.Rewrite(filepath.Join(s.dir, walDir), s.salvage.entries); err != nil {
		return err
	}
	return p.markStored(s.salvage.end())
}

// renewTerm replaces raft.db with one that has the next term, if a vote may be lost, or if the server must wait for that term.
func (s *Stopped) renewTerm(had position) error {
	next := s.nextTerm()
	if s.LostTerm == nil && !s.termChanged && had.Term < next {
		return nil
	}
	path := filepath.Join(s.dir, stableFile)
	if err := os.RemoveAll(path + tmpSuffix); err != nil {
		return err
	}
	stable, err := openBolt(path + tmpSuffix)
	if err != nil {
		return err
	}
	err = stable.SetUint64([]byte(keyTerm), next)
	if err = errors.Join(err, stable.Close()); err != nil {
		return err
	}
	s.term = next
	return giveFinalName(path)
}

// replaceSnapshot stores the state that the history has given.
func (s *Stopped) replaceSnapshot() error {
	mark := s.salvage.mark
	if mark == nil {
		return nil
	}
	if s.lostSnapshot != nil {
		if err := os.RemoveAll(filepath.Join(s.dir, snapshotsDir)); err != nil {
			return err
		}
	}
	snapshots, err := openSnapshots(&Config{Dir: s.dir, Raft: &raft.Config{Logger: newLogger(quiet)}}, nil)
	if err != nil {
		return err
	}
	_, peers := raft.NewInmemTransport("") // it only encodes addresses
	members := raft.DecodeConfiguration(mark.members)
	sink, err := snapshots.Create(raft.SnapshotVersionMax, mark.At.Index, mark.At.Term, members, mark.MembersIndex, peers)
	if err != nil {
		return err
	}
	if err := s.salvage.base.WriteSnapshot(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
