package history

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"log/slog"
	"os"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// An exported file is a packed segment with additional blocks. The first one describes the
// file. Then comes the state before the first record, unless that is the empty state, and
// then the records. The file can be verified and read without an agent.

// Exporter writes an exported file.
type Exporter struct {
	// Sign, if set, signs the file. It gets the SHA-256 of what was written, and returns
	// the bytes that History.Signature will return. Close calls it.
	Sign func(sum log.Hash) ([]byte, error)

	w      io.Writer
	sum    hash.Hash // of everything that was written
	header *eventpb.ArchiveHeader
	block  blockBuilder
	err    error // the first error; nothing is written after it
}

// NewExporter begins a file with the records from header.first on. before is the chain
// value before them.
func NewExporter(w io.Writer, header *eventpb.ArchiveHeader, before log.Hash) (*Exporter, error) {
	e := &Exporter{w: w, sum: sha256.New(), header: header, block: blockBuilder{chain: before}}
	meta, err := log.MarshalMessage(header)
	if err != nil {
		return nil, err
	}
	first := log.Revision(header.First)
	e.write(appendHeader(nil, versionPacked, first, before))
	e.write(e.block.pack(blockHeader{kind: blockMeta, first: first, before: before, chain: before}, meta))
	return e, e.err
}

func (e *Exporter) write(b []byte) {
	if e.err == nil {
		e.sum.Write(b)
		_, e.err = e.w.Write(b)
	}
}

// State adds the state before the first record. write must write its bytes. It runs in another goroutine, while this
// one compresses them.
func (e *Exporter) State(write func(io.Writer) error) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() { written <- errors.Join(write(w), w.Close()) }()
	header := blockHeader{kind: blockCheckpoint, first: log.Revision(e.header.First), before: e.block.chain, chain: e.block.chain}
	for piece := make([]byte, blockTarget); e.err == nil; {
		n, _ := io.ReadFull(r, piece) // the only error is the end
		if n == 0 {
			break
		}
		e.write(e.block.pack(header, piece[:n]))
	}
	r.CloseWithError(e.err)
	return cmp.Or(<-written, e.err)
}

// Add writes the next record. If whole is false, it writes only what the chain needs.
func (e *Exporter) Add(r log.Record, whole bool) error {
	if !whole {
		leaf := log.Leaf(r.Event)
		r.Outcome, r.Reason, r.Event = outcomeLeftOut, "", leaf[:]
	}
	e.block.add(&r)
	if e.block.full() {
		e.write(e.block.take())
	}
	return e.err
}

// Close writes the end mark. Without it, the file counts as incomplete.
func (e *Exporter) Close() error {
	if block := e.block.take(); block != nil {
		e.write(block)
	}
	if err := e.sign(); err != nil {
		return err
	}
	e.write(e.block.end(log.Revision(e.header.Last)+1, 0))
	return e.err
}

// OpenFile opens an exported file. It can be read and verified like a history. Damage
// affects only the damaged records.
func OpenFile(path string, logger *slog.Logger) (*History, error) {
	h := &History{dir: path, logger: logger, readOnly: true, writeErr: errReadOnly}
	if err := h.openExported(); err != nil {
		return nil, fmt.Errorf("exported log %s: %w", path, err)
	}
	return h, nil
}

func (h *History) openExported() error {
	f, err := os.Open(h.dir)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	b := make([]byte, headerSize)
	n, err := f.ReadAt(b, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	seg := &segment{path: h.dir, exported: true}
	var problem string
	seg.header, problem = parseHeader(b[:n])
	switch {
	case problem != "":
		return &log.CorruptError{What: problem + "; it is not an exported log, or it is damaged"}
	case seg.version != versionPacked:
		return fmt.Errorf("format version %d, this varve reads exports of version %d: %w", seg.version, versionPacked, log.ErrUpgradeNeeded)
	}
	blocks := blockReader{f: f, size: info.Size(), offset: headerSize}
	head, payload, got := blocks.load()
	if got.ok() && head.kind != blockMeta {
		got.problem = "it does not begin with a description, so it is a segment of a history; give the name of its directory"
	}
	var meta []byte
	if got.ok() {
		meta, got.problem = head.unpack(payload, nil)
	}
	if !got.ok() {
		return errors.Join(&log.CorruptError{What: got.problem}, got.err)
	}
	h.meta = new(eventpb.ArchiveHeader)
	if err := log.UnmarshalMessage(meta, h.meta); err != nil {
		return err
	}
	next := headerSize + blockHeaderSize + int64(head.payload)
	blocks.offset = next
	if head, _, got = blocks.load(); got.ok() && head.kind == blockCheckpoint {
		h.stateOffset = next
		h.checkpoints = []log.Revision{seg.first - 1}
	} else if seg.first > 1 {
		h.addLostEnd(seg.corrupt(next, seg.first, "the state before the first record is missing: "+got.problem))
	}
	if err := h.openLastPacked(f, seg, info.Size()); err != nil {
		return err
	}
	if last := h.lastLocked(); h.damage == nil && last != log.Revision(h.meta.Last) {
		h.addLostEnd(seg.corrupt(info.Size(), last+1, fmt.Sprintf("the file ends at revision %d, but its description says %d", last, h.meta.Last)))
	}
	return nil
}

// Exported returns the description of an exported file, or nil for a directory.
func (h *History) Exported() *eventpb.ArchiveHeader { return h.meta }

// Damage returns the damage at which a read-only history ends, or nil.
func (h *History) Damage() error { return h.damage }

// openExportedState reads the state in an exported file.
func (h *History) openExportedState(at log.Revision) (io.ReadCloser, error) {
	f, err := os.Open(h.dir)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &exportedState{f: f, at: at, path: h.dir, blocks: blockReader{f: f, size: info.Size(), offset: h.stateOffset}}, nil
}

type exportedState struct {
	f      *os.File
	at     log.Revision
	path   string
	blocks blockReader
	raw    []byte
	rest   []byte
}

func (s *exportedState) Read(b []byte) (int, error) {
	for len(s.rest) == 0 {
		head, payload, got := s.blocks.load()
		if got.ok() && head.kind != blockCheckpoint {
			return 0, io.EOF
		}
		if got.ok() {
			s.raw, got.problem = head.unpack(payload, s.raw)
			s.rest = s.raw
		}
		if got.err != nil {
			return 0, got.err
		}
		if got.problem != "" {
			return 0, &log.CorruptError{Revision: s.at, What: fmt.Sprintf("the state in %s at offset %d: %s", s.path, s.blocks.offset, got.problem)}
		}
		s.blocks.offset += blockHeaderSize + int64(head.payload)
	}
	n := copy(b, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

func (s *exportedState) Close() error { return s.f.Close() }
