package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog/wal"
)

const (
	// stableFile contains Raft's term and vote. In directories of an older version, it also
	// contains the entries, until they are moved to walDir.
	stableFile = "raft.db"
	walDir     = "wal"
	// snapshotsDir is the name that Raft uses.
	snapshotsDir = "snapshots"
	// tmpSuffix marks a file or folder that is being created.
	tmpSuffix = ".new"
	// lockTimeout limits the wait for bbolt's own lock. We already hold the lock of the
	// directory, so no other varve has it.
	lockTimeout = time.Second
)

// files contains the open files with Raft's state.
type files struct {
	stable  *raftboltdb.BoltStore
	entries *wal.Store
	// progress is open if the disk had space for it.
	progress progress
}

// close closes everything that was opened.
func (f *files) close() error {
	var errs []error
	if f.entries != nil {
		errs = append(errs, f.entries.Close())
	}
	if f.stable != nil {
		errs = append(errs, f.stable.Close())
	}
	return errors.Join(append(errs, f.progress.close())...)
}

func openBolt(path string) (*raftboltdb.BoltStore, error) {
	o := *bbolt.DefaultOptions
	o.Timeout = lockTimeout
	o.FreelistType = bbolt.FreelistMapType
	var orphan *os.File // bbolt panics on some damaged files, and then leaves them open
	o.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		orphan, err = os.OpenFile(name, flag, mode)
		return orphan, err
	}
	defer func() {
		if orphan != nil {
			_ = orphan.Close()
		}
	}()
	s, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &o})
	orphan = nil
	if errors.Is(err, berrors.ErrInvalid) || errors.Is(err, berrors.ErrChecksum) || errors.Is(err, berrors.ErrVersionMismatch) {
		return nil, &log.CorruptError{What: fmt.Sprintf("%s: %v; restore the directory from a copy", path, err)}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, wrapDiskError(err))
	}
	return s, nil
}

// openFiles opens raft.db and wal/. If raft.db is missing and fresh is true, it creates
// both under other names. raft.db gets its name last, so if it exists, both are complete.
// Then this server is the only member. With Config.Join, there are no members yet.
func (l *Log) openFiles(fresh bool, snapshots raft.SnapshotStore) error {
	c := &l.config
	path := filepath.Join(c.Dir, stableFile)
	_, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !fresh:
		return &log.CorruptError{What: fmt.Sprintf(
			"%s is missing, but history or snapshots exist beside it; restore it from a copy of the directory", path)}
	case errors.Is(err, fs.ErrNotExist):
		if err := l.bootstrap(path, snapshots); err != nil {
			return err
		}
	case err != nil:
		return err
	}
	if l.files.stable, err = openBolt(path); err != nil {
		return err
	}
	if err := l.moveEntries(); err != nil {
		return err
	}
	if l.files.entries, err = wal.Open(filepath.Join(c.Dir, walDir), c.Logger); err != nil {
		return err
	}
	if err = l.files.progress.open(c.Dir); durable.IsFull(err) {
		c.Logger.Warn("until the next start, the node cannot tell damage at the end of its Raft log from an unfinished write", "error", err)
		return nil
	}
	return err
}

// lastPosition returns the position of the last entry, which may be in the snapshot.
func (l *Log) lastPosition() (position, error) {
	newest, err := l.snapshots.newest()
	if err != nil {
		return position{}, err
	}
	last, err := l.files.entries.LastIndex()
	if err != nil || last <= newest.Index {
		return position{newest.Term, newest.Index}, err
	}
	var entry raft.Log
	err = l.files.entries.GetLog(last, &entry)
	return positionOf(&entry), err
}

// resumeProgress compares Raft's files with their marks, and brings these up to date.
func (l *Log) resumeProgress() error {
	p := &l.files.progress
	last, err := l.lastPosition()
	if err != nil {
		return err
	}
	term, err := l.files.stable.GetUint64([]byte(keyTerm))
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return err
	}
	if err := cmp.Or(p.checkEnd(l.config.Dir, last), p.checkTerm(l.config.Dir, term)); err != nil {
		return err
	}
	l.restrictVotes(last)
	return cmp.Or(p.markStored(last), p.markTerm(term))
}

func (l *Log) bootstrap(path string, snapshots raft.SnapshotStore) (err error) {
	c := &l.config
	dir := filepath.Join(c.Dir, walDir)
	// Remove the files of a start that was interrupted before raft.db had its name.
	if err := errors.Join(os.RemoveAll(path+tmpSuffix), os.RemoveAll(dir+tmpSuffix), l.removeUnused(dir)); err != nil {
		return err
	}
	var made files
	defer func() {
		if err != nil {
			err = errors.Join(err, made.close())
		}
	}()
	if made.stable, err = openBolt(path + tmpSuffix); err != nil {
		return err
	}
	if made.entries, err = wal.Open(dir+tmpSuffix, c.Logger); err != nil {
		return err
	}
	if !c.Join {
		alone := raft.Configuration{Servers: []raft.Server{{
			Suffrage: raft.Voter, ID: c.Raft.LocalID, Address: l.transport.LocalAddr(),
		}}}
		if err := raft.BootstrapCluster(c.Raft, made.entries, made.stable, snapshots, l.transport, alone); err != nil {
			return fmt.Errorf("bootstrap %s: %w", c.Dir, wrapDiskError(err))
		}
	}
	err = made.close()
	if made = (files{}); err != nil {
		return err
	}
	if err := giveFinalName(dir); err != nil {
		return err
	}
	if err := os.Rename(path+tmpSuffix, path); err != nil {
		return err
	}
	// Make the directory's own name in its parent durable, and every name in it.
	return errors.Join(durable.SyncDir(filepath.Dir(c.Dir)), durable.SyncDir(c.Dir))
}

// giveFinalName durably renames the file or folder that was made with tmpSuffix.
func giveFinalName(path string) error {
	if err := os.Rename(path+tmpSuffix, path); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

// removeRaftFiles removes the files that only a voter has.
func removeRaftFiles(dir string) error {
	for _, name := range []string{snapshotsDir, walDir, stableFile} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// indexRange returns zeros if there are no entries.
func indexRange(s raft.LogStore) (first, last uint64, err error) {
	first, err = s.FirstIndex()
	if err == nil {
		last, err = s.LastIndex()
	}
	return first, last, err
}

// removeUnused removes a folder of entries that contains no event yet.
func (l *Log) removeUnused(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	s, err := wal.Open(dir, l.config.Logger)
	if err != nil {
		return err
	}
	last, err := s.LastIndex()
	if err = errors.Join(err, s.Close()); err != nil {
		return err
	}
	if last > 1 { // the first entry contains the members
		return &log.CorruptError{What: fmt.Sprintf(
			"%s is missing, but %s has %d entries; restore it from a copy of the directory", stableFile, dir, last)}
	}
	return os.RemoveAll(dir)
}

// moveEntries moves the entries that an older version has stored in raft.db to wal/. That
// folder gets its name when it has all of them.
func (l *Log) moveEntries() error {
	bolt, dir := l.files.stable, filepath.Join(l.config.Dir, walDir)
	first, last, err := indexRange(bolt)
	if err != nil {
		return err
	}
	_, err = os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && last == 0:
		return &log.CorruptError{What: fmt.Sprintf("%s is missing, but %s exists beside it; restore the directory from a copy", dir, stableFile)}
	case errors.Is(err, fs.ErrNotExist):
		l.config.Logger.Info("moving the Raft log from raft.db to a new folder; older versions cannot open it after that", "to", dir, "entries", last-first+1)
		if err := l.copyEntries(bolt, dir+tmpSuffix, first, last); err != nil {
			return err
		}
		if err := giveFinalName(dir); err != nil {
			return err
		}
	case err != nil || last == 0:
		return err
	}
	return bolt.DeleteRange(first, last)
}

func (l *Log) copyEntries(bolt *raftboltdb.BoltStore, dir string, first, last uint64) (err error) {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	to, err := wal.Open(dir, l.config.Logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	var batch []*raft.Log
	for index := first; index <= last; index++ {
		e := new(raft.Log)
		if err := bolt.GetLog(index, e); err != nil {
			return &log.CorruptError{What: fmt.Sprintf("entry %d of %s cannot be decoded (%v); restore the directory from a copy", index, stableFile, err)}
		}
		if e.Index != index {
			return &log.CorruptError{What: fmt.Sprintf("entry %d of %s has the index %d; restore the directory from a copy", index, stableFile, e.Index)}
		}
		if batch = append(batch, e); len(batch) == 64 || index == last {
			if err := to.StoreLogs(batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
	return nil
}

// dropOutdatedEntries removes entries that end before the newest snapshot, since no new one could follow them. They are
// left if a server ends while it installs a snapshot of the leader.
func (l *Log) dropOutdatedEntries(snapshotIndex uint64) error {
	first, last, err := indexRange(l.files.entries)
	if err != nil || last == 0 || last >= snapshotIndex {
		return err
	}
	return l.files.entries.DeleteRange(first, last)
}

// checkContinuity returns an error if there is a gap between the newest snapshot and the
// first entry, or if an entry has a later term than raft.db. index is that of the snapshot;
// 0: there is none.
func (l *Log) checkContinuity(index uint64) error {
	s, dir := l.files.entries, filepath.Join(l.config.Dir, walDir)
	first, last, err := indexRange(s)
	if err != nil {
		return err
	}
	if last > index && first > index+1 {
		return &log.CorruptError{What: fmt.Sprintf(
			"%s begins at entry %d, but the newest readable snapshot ends at entry %d; restore the directory from a copy", dir, first, index)}
	}
	if last == 0 {
		if index == 0 && l.hasVoted() { // a server that waits to be added has never voted
			return &log.CorruptError{What: fmt.Sprintf("%s is empty and there is no snapshot; restore the directory from a copy", dir)}
		}
		return nil
	}
	var entry raft.Log
	if err := s.GetLog(last, &entry); err != nil {
		return err
	}
	term, err := l.files.stable.GetUint64([]byte(keyTerm))
	if err != nil {
		return err
	}
	if entry.Term > term {
		return &log.CorruptError{What: fmt.Sprintf(
			"%s has term %d, but entry %d of %s has term %d, so they do not belong together; restore both from the same copy",
			stableFile, term, last, walDir, entry.Term)}
	}
	return nil
}

// hasVoted reports whether this server was ever a voter. The founder of a cluster is one
// from the start.
func (l *Log) hasVoted() bool {
	term, err := l.files.stable.GetUint64([]byte(keyVote))
	return err == nil && term > 0
}
