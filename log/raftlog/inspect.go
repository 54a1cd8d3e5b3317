package raftlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog/wal"
)

// Stopped describes the files of a log that is not open.
type Stopped struct {
	// HasRaft is false if the directory has none of Raft's files, as that of a worker.
	HasRaft bool
	// Voters are those of the newest configuration that can be read.
	Voters []Member
	// LostTerm says why Raft's term and vote cannot be read, and LostEntries the same for its entries and its snapshot.
	LostTerm, LostEntries error

	dir      string
	snapshot raft.SnapshotMeta
	members  int // voters and learners
	marks    marks
	term     uint64 // in raft.db
	lastTerm uint64 // of the entries
	last     position
	// termChanged says that raft.db is not as its mark says. It may be damaged, or the mark may be older.
	termChanged  bool
	torn         bool
	lostSnapshot error
	salvage      *salvage // nil unless entries are lost
	// missingRecords are those that the history lacks, and the intact entries have. They are sorted.
	missingRecords []log.Record
	// committed is the last entry that is known to be committed. A leader proposes an entry when its last one is.
	committed uint64
}

// Inspect checks Raft's files in a directory, and changes nothing. Damage is no error. The error may be ErrInUse.
func Inspect(dir string) (*Stopped, error) {
	s := &Stopped{dir: dir}
	if err := checkUnused(dir); err != nil {
		return s, err
	}
	var err error
	s.marks, err = readMarks(dir)
	if err != nil {
		return s, err
	}
	lostSnapshot := s.checkSnapshot()
	last, lostEntries := s.checkEntries()
	term, inBolt, lostTerm := readTerm(dir)
	noSnapshot := s.snapshot.Index == 0 && lostSnapshot == nil
	onlyBootstrapped := last <= 1 && !errors.Is(lostEntries, log.ErrCorrupt)
	if errors.Is(lostTerm, fs.ErrNotExist) && noSnapshot && onlyBootstrapped {
		return &Stopped{dir: dir}, nil // see bootstrap
	}
	if inBolt && errors.Is(lostEntries, fs.ErrNotExist) { // see moveEntries
		lostEntries = nil
	}
	if lostTerm == nil && term < s.lastTerm {
		lostTerm = damaged(filepath.Join(dir, stableFile), fmt.Errorf("it has term %d, but an entry has term %d", term, s.lastTerm))
	}
	lostTerm, lostEntries = cmp.Or(lostTerm, s.marks.checkTerm(dir, term)), cmp.Or(lostEntries, s.marks.checkEnd(dir, s.last))
	if lostTerm == nil && s.marks.term.Term > 0 {
		checksum, err := stableChecksum(dir)
		s.termChanged, lostTerm = checksum != s.marks.term.Checksum, err
	}
	s.term, s.lostSnapshot = term, lostSnapshot
	s.HasRaft, s.LostTerm, s.LostEntries = true, lostTerm, cmp.Or(lostSnapshot, lostEntries)
	for _, err := range []error{lostSnapshot, lostEntries, lostTerm} {
		if err != nil && !errors.Is(err, log.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
			return s, err
		}
	}
	return s, nil
}

// damaged describes a file whose content is wrong. Errors of the file system stay what they are.
func damaged(path string, err error) error {
	if _, ofFile := errors.AsType[*fs.PathError](err); ofFile || err == nil {
		return err
	}
	return &log.CorruptError{What: fmt.Sprintf("%s: %v", path, err)}
}

// readTerm reads raft.db. inBolt says that it has entries.
func readTerm(dir string) (term uint64, inBolt bool, err error) {
	path := filepath.Join(dir, stableFile)
	info, err := os.Stat(path)
	if err != nil {
		return 0, false, err
	}
	if info.Size() == 0 { // bbolt would take it for a new one
		return 0, false, damaged(path, errors.New("it is empty"))
	}
	read := func(tx *bbolt.Tx) error {
		if tx.Size() > info.Size() {
			return errors.New("it is cut short")
		}
		if b := tx.Bucket([]byte("conf")).Get([]byte(keyTerm)); b != nil {
			term = binary.BigEndian.Uint64(b)
		}
		first, _ := tx.Bucket([]byte("logs")).Cursor().First()
		inBolt = first != nil
		return nil
	}
	err = (&Log{config: Config{Dir: dir}}).recoverPanics(func() error {
		db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
		if errors.Is(err, berrors.ErrTimeout) {
			return ErrInUse
		}
		if err != nil {
			return damaged(path, err)
		}
		defer db.Close()
		return damaged(path, db.View(read))
	})
	return term, inBolt, err
}

func (s *Stopped) statePath() string {
	return filepath.Join(s.dir, snapshotsDir, s.snapshot.ID, "state.bin")
}

// checkSnapshot finds the snapshot with which Raft would start. Raft's own store writes when it opens. It skips a
// snapshot without a readable description, and checkEntries then finds the gap.
func (s *Stopped) checkSnapshot() error {
	folders, _ := os.ReadDir(filepath.Join(s.dir, snapshotsDir)) // it may be missing
	var sum []byte
	for _, f := range folders {
		meta, err := readDescription(filepath.Join(s.dir, snapshotsDir, f.Name()))
		if err != nil && f.IsDir() && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		isOlder := position{meta.Term, meta.Index}.before(position{s.snapshot.Term, s.snapshot.Index})
		if meta.ID != "" && !isOlder {
			s.snapshot, sum = meta.SnapshotMeta, meta.CRC
		}
	}
	if s.snapshot.Index == 0 {
		return nil
	}
	if err := verifyMetaChecksum(filepath.Dir(s.statePath())); err != nil {
		return err
	}
	s.setVoters(s.snapshot.Configuration)
	f, err := os.Open(s.statePath())
	if err != nil {
		return err
	}
	defer f.Close()
	hash := crc64.New(crc64.MakeTable(crc64.ECMA))
	if _, err = io.Copy(hash, f); err == nil && !slices.Equal(hash.Sum(nil), sum) {
		err = errors.New("its checksum is wrong")
	}
	return damaged(f.Name(), err)
}

func (s *Stopped) setVoters(c raft.Configuration) {
	s.members = len(c.Servers)
	s.Voters = slices.DeleteFunc(membersOf(c), func(m Member) bool { return !m.Voter })
}

// checkEntries returns the index of the last entry.
func (s *Stopped) checkEntries() (last uint64, err error) {
	s.last, s.committed = position{s.snapshot.Term, s.snapshot.Index}, s.snapshot.Index
	var commandTerm uint64
	s.torn, err = s.readEntries(func(e *raft.Log) error {
		last, s.last = e.Index, positionOf(e)
		switch {
		case e.Type == raft.LogConfiguration:
			s.setVoters(raft.DecodeConfiguration(e.Data))
		case e.Type == raft.LogCommand && e.Term == commandTerm:
			s.committed = e.Index - 1
		case e.Type == raft.LogCommand:
			commandTerm = e.Term
		}
		if s.last == s.marks.committed().At {
			s.committed = e.Index
		}
		return nil
	})
	s.lastTerm = s.last.Term
	return last, err
}

// readEntries calls read with each entry after the snapshot.
func (s *Stopped) readEntries(read func(*raft.Log) error) (torn bool, err error) {
	dir := filepath.Join(s.dir, walDir)
	entries, err := wal.OpenReadOnly(dir)
	if err != nil {
		return false, err
	}
	defer entries.Close()
	last, err := entries.LastIndex()
	for index := s.snapshot.Index + 1; index <= last && err == nil; index++ {
		var e raft.Log
		if err = entries.GetLog(index, &e); errors.Is(err, raft.ErrLogNotFound) {
			return false, damaged(dir, fmt.Errorf("neither it nor a readable snapshot has entry %d", index))
		}
		if err == nil {
			err = read(&e)
		}
	}
	return entries.Torn(), err
}
