package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
)

// damagedSuffix marks the segments that the last [Rewrite] has replaced.
const damagedSuffix = ".damaged"

// Salvaged has the entries that can still be read in a damaged store.
type Salvaged struct {
	// Runs have consecutive entries, in the order in which they were written. There is damage between two runs. It may hide a
	// truncation, so a run need not continue the one before it. The last run is empty if the damage comes last.
	Runs [][]*raft.Log
}

// Salvage reads every valid frame in a directory, and changes nothing.
func Salvage(dir string) (*Salvaged, error) {
	numbers, err := list(dir)
	if err != nil {
		return nil, err
	}
	s := &Salvaged{Runs: [][]*raft.Log{nil}}
	for i, number := range numbers {
		if i > 0 && number != numbers[i-1]+1 {
			s.endRun()
		}
		content, err := os.ReadFile(filepath.Join(dir, durable.Name(number, suffix)))
		if err != nil {
			return nil, err
		}
		s.readSegment(content)
	}
	return s, nil
}

// Last returns the last entry that was stored, or nil if damage may hide a later one.
func (s *Salvaged) Last() *raft.Log {
	if run := s.Runs[len(s.Runs)-1]; len(run) > 0 {
		return run[len(run)-1]
	}
	return nil
}

func (s *Salvaged) endRun() {
	if s.Last() != nil {
		s.Runs = append(s.Runs, nil)
	}
}

// readSegment uses the salt also if the header is damaged. With a wrong one, no frame is valid.
func (s *Salvaged) readSegment(content []byte) {
	if len(content) < headerSize {
		s.endRun()
		return
	}
	format := salted(binary.LittleEndian.Uint64(content[saltOffset:]))
	rest := content[headerSize:]
	for {
		whole, offset := format.Find(rest, mayBeFrame)
		if whole == nil {
			break
		}
		if offset > 0 {
			s.endRun()
		}
		f, _ := contentOf(whole)
		s.add(f)
		rest = rest[offset+len(whole):]
	}
	h, problem := parseHeader(content)
	if problem != "" || h.size != uint64(len(content)) || len(bytes.TrimRight(rest, "\x00")) > 0 {
		s.endRun()
	}
}

func (s *Salvaged) add(f frameContent) {
	if last := s.Last(); f.kind == kindEntries && last != nil && last.Index+1 != f.first {
		s.endRun()
	}
	run := &s.Runs[len(s.Runs)-1]
	switch f.kind {
	case kindTruncation:
		*run = slices.DeleteFunc(*run, func(e *raft.Log) bool { return e.Index >= f.first })
	case kindEntries:
		for i := range uint64(f.count) {
			if e := new(raft.Log); f.entry(f.first+i, e) {
				*run = append(*run, e)
			}
		}
	}
}

// Rewrite replaces the content of a store with consecutive entries. It keeps the old segments under other names. After a crash,
// [Salvage] finds all old entries, or all new ones.
func Rewrite(dir string, entries []*raft.Log) error {
	numbers, err := list(dir)
	if err != nil {
		return err
	}
	number := uint64(1)
	if len(numbers) > 0 {
		number += numbers[len(numbers)-1]
	}
	if err := writeSegment(dir, number, entries); err != nil {
		return fmt.Errorf("rewrite the Raft log in %s: %w", dir, err)
	}
	if err := removeAll(dir, suffix+damagedSuffix); err != nil {
		return err
	}
	for _, old := range numbers {
		path := filepath.Join(dir, durable.Name(old, suffix))
		if err := os.Rename(path, path+damagedSuffix); err != nil {
			return err
		}
	}
	return durable.SyncDir(dir)
}

// writeSegment makes a segment that deletes all earlier entries, and then has the given ones.
func writeSegment(dir string, number uint64, entries []*raft.Log) error {
	size := headerSize + frameSize
	for _, e := range entries {
		size += unsalted.Pad(frameSize + sizeOf(e))
	}
	seg, err := makeSegment(dir, number, max(int64(size), defaultSizes.first))
	if err != nil {
		return err
	}
	frames := seg.format.End(beginFrame(nil, kindTruncation, 1, 0), 0)
	for _, e := range entries {
		start := len(frames)
		frames = seg.format.End(appendEntry(beginFrame(frames, kindEntries, e.Index, 1), e), start)
	}
	if err := seg.write(frames); err != nil {
		return errors.Join(err, seg.discard())
	}
	err = seg.activate()
	return errors.Join(err, seg.file.Close())
}
