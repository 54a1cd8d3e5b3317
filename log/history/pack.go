package history

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// Segment describes a segment for the maintenance of a history.
type Segment struct {
	First, Last log.Revision
	Bytes       int64
	Sealed      bool // it is no longer written to
	Packed      bool
	Indexed     bool // it is packed, and has an index of its streams
	Damaged     bool // some or all of its records cannot be read
}

// Segments returns the segments, the oldest first.
func (h *History) Segments() ([]Segment, error) {
	h.mu.RLock()
	segments := slices.Clone(h.segments)
	out := make([]Segment, len(segments))
	for i, s := range segments {
		out[i] = Segment{First: s.first, Last: s.next - 1, Sealed: i < len(segments)-1, Packed: s.version == versionPacked, Damaged: s.unreadable != nil}
		out[i].Damaged = out[i].Damaged || slices.ContainsFunc(h.lost, func(l Lost) bool { return l.First < s.next && l.Last >= s.first })
	}
	h.mu.RUnlock()
	for i, s := range segments {
		info, err := os.Stat(s.path)
		if err != nil {
			return nil, fmt.Errorf("history segment %s: %w", s.path, err)
		}
		out[i].Bytes = info.Size()
		out[i].Indexed = out[i].Packed && s.hasStreams()
	}
	return out, nil
}

// Pack replaces the sealed segment that begins with a revision by one with the same
// records, compressed, and with an index of their streams. Appends and reads may run at the
// same time. Pack checks every record. If one is damaged, the segment does not change, and
// the error is a *log.CorruptError.
func (h *History) Pack(first log.Revision) error {
	if h.readOnly {
		return fmt.Errorf("history %s: %w", h.dir, errReadOnly)
	}
	h.mu.RLock()
	i := slices.IndexFunc(h.segments, func(s *segment) bool { return s.first == first })
	sealed := i >= 0 && i < len(h.segments)-1
	var old *segment
	if sealed {
		old = h.segments[i]
	}
	h.mu.RUnlock()
	switch {
	case !sealed:
		return fmt.Errorf("history %s: no sealed segment begins with revision %d", h.dir, first)
	case old.unreadable != nil:
		return old.unreadable
	case old.version == versionPacked && old.hasStreams():
		return nil
	}
	err := durable.Replace(old.path, fileMode, func(w io.Writer) error { return h.packInto(w, old) })
	if err != nil {
		return fmt.Errorf("pack history segment %s: %w", filepath.Base(old.path), err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.segments, old); i >= 0 {
		packed := &segment{path: old.path, header: old.header, next: old.next}
		packed.version = versionPacked
		h.segments[i] = packed
	}
	return nil
}

func (h *History) packInto(w io.Writer, old *segment) error {
	c, err := h.uncheckedCursor(old.first)
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := newPacker(w, old.header)
	if err != nil {
		return err
	}
	for p.next < old.next {
		r, err := c.Next()
		if err != nil {
			return err
		}
		if problem := chainProblem(p.block.chain, &r); problem != "" {
			return old.corrupt(c.at, r.Revision, problem)
		}
		if err := p.put(&r); err != nil {
			return err
		}
	}
	return p.close()
}

// packer writes a packed segment.
type packer struct {
	w       io.Writer
	first   log.Revision
	next    log.Revision // revision that put expects
	block   blockBuilder
	offset  int64 // offset of the current block
	streams streamIndex
}

func newPacker(w io.Writer, h header) (*packer, error) {
	_, err := w.Write(appendHeader(nil, versionPacked, h.first, h.before))
	return &packer{w: w, first: h.first, next: h.first, block: blockBuilder{chain: h.before}, offset: headerSize}, err
}

// add does the same as put for a record from elsewhere. It checks the chain value.
func (p *packer) add(r log.Record) error {
	problem := ""
	if r.Revision != p.next {
		problem = fmt.Sprintf("got it instead of revision %d", p.next)
	} else {
		problem = chainProblem(p.block.chain, &r)
	}
	if problem != "" {
		return &log.CorruptError{Revision: r.Revision, What: problem}
	}
	return p.put(&r)
}

func (p *packer) put(r *log.Record) error {
	p.next++
	p.block.add(r)
	p.streams.add(r.Event)
	if p.block.full() {
		return p.flush()
	}
	return nil
}

// flush writes the current block.
func (p *packer) flush() error {
	count := p.block.header.count
	packed := p.block.take()
	if packed == nil {
		return nil
	}
	p.streams.end(count, len(packed))
	p.offset += int64(len(packed))
	_, err := p.w.Write(packed)
	return err
}

// close writes the index of the streams and the end mark.
func (p *packer) close() error {
	if err := p.flush(); err != nil {
		return err
	}
	chain := p.block.chain
	if _, err := p.w.Write(p.block.pack(blockHeader{kind: blockStreams, first: p.first, before: chain, chain: chain}, p.streams.out)); err != nil {
		return err
	}
	_, err := p.w.Write(p.block.end(p.next, p.offset))
	return err
}

// end returns the end mark. streams is the offset of the index of streams; 0: there is
// none.
func (b *blockBuilder) end(next log.Revision, streams int64) []byte {
	return b.pack(blockHeader{kind: blockEnd, first: next, timeNS: streams, before: b.chain, chain: b.chain}, nil)
}

// DropBefore deletes the segments whose records are all before a revision, and earlier
// checkpoints that are not needed any more. The caller must make sure that the rest can be
// replayed. The last segment always stays. Appends and reads may run at the same time. A
// read that is running continues, or gets log.ErrCompacted.
func (h *History) DropBefore(first log.Revision) error {
	if h.readOnly {
		return fmt.Errorf("history %s: %w", h.dir, errReadOnly)
	}
	dropped, kept, err := h.unlist(first)
	if err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	var errs []error
	for _, s := range dropped {
		errs = append(errs, os.Remove(s.path))
	}
	for _, at := range h.Checkpoints() {
		if at+1 < kept {
			errs = append(errs, h.RemoveCheckpoint(at))
		}
	}
	if err := errors.Join(append(errs, durable.SyncDir(h.dir))...); err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	return nil
}

// unlist takes the segments that end before a revision off the list, except for the last one. kept is the first
// revision that remains.
func (h *History) unlist(first log.Revision) (dropped []*segment, kept log.Revision, err error) {
	h.syncing.Lock() // the appending goroutine reads the list with only this lock
	defer h.syncing.Unlock()
	h.mu.RLock()
	for i, s := range h.segments {
		if kept = s.first; i == len(h.segments)-1 || s.next > first {
			break
		}
	}
	h.mu.RUnlock()
	if kept > h.floor { // the next start must not report deleted segments as missing
		if err := h.setFloor(kept); err != nil {
			return nil, 0, err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	n := max(0, slices.IndexFunc(h.segments, func(s *segment) bool { return s.first >= kept }))
	dropped, h.segments = h.segments[:n], slices.Clone(h.segments[n:])
	h.lost = slices.DeleteFunc(h.lost, func(l Lost) bool { return l.Last < kept })
	return dropped, kept, nil
}
