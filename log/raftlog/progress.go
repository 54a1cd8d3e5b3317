package raftlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log"
)

// progressFile says what Raft's other files must contain (ADR 163). It is in walDir, so it goes wherever the entries go.
// Each slot is a block with one frame, and is overwritten in place:
//
//	| termMark | storedMark | appliedMark | appliedMark |
//
// Only the first is made durable at once. So after a boot the others may be older than the entries.
const progressFile = "progress"

const (
	termSlot = iota
	storedSlot
	appliedSlot
	slots    = appliedSlot + 2
	slotSize = 4096
)

// position is the place of an entry. Raft prefers the log with the later last position.
type position struct{ Term, Index uint64 }

func positionOf(e *raft.Log) position { return position{e.Term, e.Index} }

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.Term, o.Term), cmp.Compare(p.Index, o.Index))
}

func (p position) before(o position) bool { return p.compare(o) < 0 }

func later(a, b position) position {
	if a.before(b) {
		return b
	}
	return a
}

// termMark is written after raft.db, and before Raft acts on a new term or vote.
type termMark struct {
	Term uint64
	// Checksum is that of raft.db, in which bbolt checks only two pages.
	Checksum uint32
	// Had is the end of the log before the last damage, or a later position.
	Had position
}

// storedMark is written after an entry is durable, and before it is acknowledged.
type storedMark struct {
	Last position
	// Boot identifies the boot in which the mark was written. Closed says that the log was closed after it.
	Boot   [36]byte
	Closed bool
}

// appliedMark is written before the records of an entry go to the history. With it, the history can replace a snapshot.
type appliedMark struct {
	appliedFields
	// members is the encoded configuration.
	members []byte
}

type appliedFields struct {
	At           position
	Revision     log.Revision
	Chain        log.Hash
	MembersIndex uint64
}

// marks is the content of progressFile. A mark that is missing or damaged is zero.
type marks struct {
	term    termMark
	stored  storedMark
	applied [2]appliedMark
}

func readMarks(dir string) (m marks, err error) {
	content, err := os.ReadFile(filepath.Join(dir, walDir, progressFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return m, err
	}
	decodeSlot(content, termSlot, &m.term)
	decodeSlot(content, storedSlot, &m.stored)
	for i := range m.applied {
		m.applied[i].members = decodeSlot(content, appliedSlot+i, &m.applied[i].appliedFields)
	}
	return m, nil
}

// decodeSlot sets fields if the slot is intact, and returns the bytes after them.
func decodeSlot(content []byte, slot int, fields any) []byte {
	whole := frame.Plain.Cut(content[min(slot*slotSize, len(content)):])
	if whole == nil || frame.Plain.Check(whole) != "" {
		return nil
	}
	n, err := binary.Decode(whole[frame.Header:], binary.LittleEndian, fields)
	if err != nil {
		return nil
	}
	return whole[frame.Header+n:]
}

// newest returns the index of the later applied mark.
func (m *marks) newest() int {
	if m.applied[0].At.before(m.applied[1].At) {
		return 1
	}
	return 0
}

// committed returns the mark of the last entry that is known to be committed.
func (m *marks) committed() appliedMark { return m.applied[m.newest()] }

// current reports whether the marks are as they were last written.
func (m *marks) current() bool {
	boot := bootID()
	return m.stored.Closed || (m.stored.Boot == boot && boot != [len(boot)]byte{})
}

// checkEnd returns an error if a log that ends at last has lost entries since its last repair.
func (m *marks) checkEnd(dir string, last position) error {
	had := m.stored.Last
	if committed := m.committed().At; m.term.Had.before(committed) {
		had = later(had, committed)
	}
	if !last.before(had) {
		return nil
	}
	lost := fmt.Errorf("it ends at entry %d, but had entry %d: the Raft log has lost acknowledged events", last.Index, had.Index)
	return damaged(filepath.Join(dir, walDir), lost)
}

// checkTerm returns an error if raft.db had a later term.
func (m *marks) checkTerm(dir string, term uint64) error {
	if term >= m.term.Term {
		return nil
	}
	return damaged(filepath.Join(dir, stableFile), fmt.Errorf("it has term %d, but had term %d", term, m.term.Term))
}

// bootID is zero if it is unknown.
var bootID = sync.OnceValue(func() (id [36]byte) {
	text, _ := system.BootID() // without it, no mark counts as current
	copy(id[:], text)
	return id
})

// progress writes progressFile. Its zero value writes nothing. Each kind of mark has its own writer.
type progress struct {
	marks
	dir    string
	file   *os.File
	termMu sync.Mutex // Raft also takes a new term from a heartbeat, in a goroutine of the transport
}

// open creates the file if necessary. It allocates all blocks, so that later writes need no space.
func (p *progress) open(dir string) (err error) {
	p.marks, err = readMarks(dir)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(dir, walDir, progressFile), os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return err
	}
	size, err := file.Seek(0, io.SeekEnd)
	if err == nil && size < slots*slotSize {
		_, err = file.Write(make([]byte, slots*slotSize-size))
		err = cmp.Or(err, durable.SyncDir(filepath.Dir(file.Name())))
	}
	if err != nil {
		return errors.Join(err, file.Close(), os.Remove(file.Name())) // its marks would become stale
	}
	p.dir, p.file = dir, file
	return nil
}

func (p *progress) write(slot int, fields any, rest []byte) error {
	b, err := binary.Append(frame.Begin(nil), binary.LittleEndian, fields)
	b = frame.Plain.End(append(b, rest...), 0)
	if err != nil || p.file == nil || len(b) > slotSize { // a slot has room for dozens of members
		return err
	}
	_, err = p.file.WriteAt(b, int64(slot*slotSize))
	return wrapDiskError(err)
}

// markTerm is called after each change of raft.db. It makes all marks durable.
func (p *progress) markTerm(term uint64) (err error) {
	if p.file == nil {
		return nil
	}
	p.termMu.Lock()
	defer p.termMu.Unlock()
	p.term.Term = max(p.term.Term, term)
	p.term.Checksum, err = stableChecksum(p.dir)
	if err != nil {
		return err
	}
	return cmp.Or(p.write(termSlot, &p.term, nil), durable.SyncData(p.file))
}

// stableChecksum covers all of raft.db, unless it has had the entries of an older version.
func stableChecksum(dir string) (uint32, error) {
	file, err := os.Open(filepath.Join(dir, stableFile))
	if err != nil {
		return 0, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, 1<<20))
	return frame.Checksum(content), err
}

func (p *progress) markStored(last position) error {
	p.stored = storedMark{Last: last, Boot: bootID()}
	return p.write(storedSlot, &p.stored, nil)
}

// forgetStored is called before entries are removed at the end of the log.
func (p *progress) forgetStored() error {
	p.stored = storedMark{}
	return p.write(storedSlot, &p.stored, nil)
}

// markApplied replaces the older mark, so one remains whose records the history has. It does nothing during a replay.
func (p *progress) markApplied(m appliedMark) error {
	if !p.committed().At.before(m.At) {
		return nil
	}
	older := 1 - p.newest()
	p.applied[older] = m
	return p.write(appliedSlot+older, &m.appliedFields, m.members)
}

func (p *progress) close() error {
	if p.file == nil {
		return nil
	}
	p.stored.Closed = p.current()
	return errors.Join(p.write(storedSlot, &p.stored, nil), durable.SyncData(p.file), p.file.Close())
}
