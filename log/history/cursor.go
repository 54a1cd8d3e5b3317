package history

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/varve-net/varve/log"
)

// reader reads the records of one segment in order.
type reader interface {
	// next returns the next record. Its Event is valid until the next call. There is a
	// record only if found.ok() is true.
	next() (log.Record, readStatus)
}

// readStatus describes what a reader found instead of a record, or the offset of the record.
type readStatus struct {
	offset  int64
	problem string // why there is no record, as text
	// resumeAt is set if the end of the damage is known, so that the reader can continue. It is the first revision after
	// the damage. In a plain segment it is 1, which means that any revision can follow.
	resumeAt log.Revision
	err      error // io.EOF after the last record, or an error of the file
}

func (f *readStatus) ok() bool { return f.problem == "" && f.err == nil }

// plainReader reads a plain segment. It accepts a record only if its chain value continues that
// of the record before.
type plainReader struct {
	frames
	skipChainCheck bool         // do not check the chain
	chainRevision  log.Revision // chain is the value before this revision; 0: unknown
	chain          log.Hash
}

func (p *plainReader) next() (log.Record, readStatus) {
	at := readStatus{offset: p.offset}
	frame, problem, err := p.frames.next()
	if at.problem, at.err = problem, err; !at.ok() {
		return log.Record{}, at
	}
	r, problem := parseRecord(frame)
	if problem == "" {
		if r.Revision == p.chainRevision && !p.skipChainCheck {
			problem = chainProblem(p.chain, &r)
		}
		p.chainRevision, p.chain = r.Revision+1, r.Chain
	}
	if problem != "" {
		at.problem, at.resumeAt = problem, 1
	}
	return r, at
}

// chainProblem says why a record does not continue a chain; empty: it does.
func chainProblem(before log.Hash, r *log.Record) string {
	if want := log.Next(before, log.Leaf(r.Event)); want != r.Chain {
		return fmt.Sprintf("chain value is %s and should be %s", r.Chain, want)
	}
	return ""
}

// Cursor reads records in order. The writer and other cursors may work at the same time,
// but only one goroutine may use a cursor.
type Cursor struct {
	h        *History
	revision log.Revision // revision of the next record
	until    log.Revision // earlier records can be read from seg
	seg      *segment
	listed   *segment // what segmentOf has last returned
	file     *os.File
	reader   reader
	at       int64 // offset of the last record that was read, or of its block
	buf      []byte
	// skipChainCheck: the chain is not checked here, because the caller does it.
	skipChainCheck bool
}

// Cursor returns a cursor at a revision, which need not exist yet. The error is
// log.ErrCompacted if the revision is no longer kept. If a record does not continue the
// chain of the one before, the cursor reports it as damaged, even if its checksum is right.
func (h *History) Cursor(first log.Revision) (*Cursor, error) {
	if oldest := h.First(); first < oldest {
		return nil, h.compacted(first, oldest)
	}
	return &Cursor{h: h, revision: first}, nil
}

// uncheckedCursor returns a cursor for a caller that checks the chain itself.
func (h *History) uncheckedCursor(first log.Revision) (*Cursor, error) {
	c, err := h.Cursor(first)
	if err == nil {
		c.skipChainCheck = true
	}
	return c, err
}

func (h *History) compacted(revision, oldest log.Revision) error {
	if err := h.notFetched(revision); errors.Is(err, log.ErrCompacted) {
		return err
	} else if err != nil {
		return errors.Join(err, log.ErrCompacted)
	}
	return fmt.Errorf("revision %d (the oldest kept is %d): %w", revision, oldest, log.ErrCompacted)
}

// Next returns the next record. Its Event is valid until the next call. io.EOF means that
// there is none yet. After an Append, Next can continue.
func (c *Cursor) Next() (log.Record, error) {
	for {
		r, err := c.next()
		if err == nil || !errors.Is(err, log.ErrCorrupt) {
			return r, err
		}
		if awaited := c.h.notFetched(c.revision); awaited != nil {
			return r, awaited
		}
		if !c.outdated() {
			return r, err
		}
		if err := c.Close(); err != nil {
			return r, err
		}
	}
}

// outdated reports whether the next record is in another segment than the last read assumed. Insert causes that.
func (c *Cursor) outdated() bool {
	seg, _, _ := c.h.segmentOf(c.revision)
	return seg != nil && seg != c.listed
}

// next is Next without regard to gaps that are being filled.
func (c *Cursor) next() (log.Record, error) {
	if c.revision >= c.until {
		if err := c.advance(); err != nil {
			return log.Record{}, err
		}
	}
	var damage readStatus // the damage that was skipped
	for {
		r, got := c.reader.next()
		c.at = got.offset
		switch {
		case got.err == nil && got.problem == "" && r.Revision < c.revision:
			continue // a record between the index mark and the requested one
		case errors.Is(got.err, io.EOF):
			got.problem = fmt.Sprintf("segment ends before revision %d", c.revision)
		case got.err != nil:
			return log.Record{}, fmt.Errorf("segment %s: %w", c.seg.name(), got.err)
		case got.problem != "" && got.resumeAt > 0 && got.resumeAt <= c.revision:
			damage = got
			continue
		case got.problem == "" && r.Revision > c.revision:
			got.problem = fmt.Sprintf("has revision %d, want %d", r.Revision, c.revision)
		}
		if got.problem != "" {
			if damage.problem != "" {
				got = damage
			}
			return log.Record{}, c.seg.corrupt(got.offset, c.revision, got.problem)
		}
		if r.Outcome == outcomeLeftOut {
			return r, c.leftOut(&r)
		}
		c.revision++
		return r, nil
	}
}

// ErrLeftOut: a filtered export does not contain the record.
var ErrLeftOut = errors.New("the export was filtered")

func (c *Cursor) leftOut(r *log.Record) error {
	c.revision++
	return fmt.Errorf("revision %d was left out of %s: %w", r.Revision, c.seg.path, ErrLeftOut)
}

// advance updates the end of the current segment, or opens the segment with the next
// revision.
func (c *Cursor) advance() error {
	for {
		seg, next, end := c.h.segmentOf(c.revision)
		switch c.listed = seg; {
		case seg == nil:
			if oldest := c.h.First(); c.revision < oldest { // it was deleted meanwhile
				return c.h.compacted(c.revision, oldest)
			}
			return io.EOF
		case seg.unreadable != nil:
			return seg.unreadable
		case seg == c.seg:
			c.until = next
			if p, ok := c.reader.(*plainReader); ok {
				p.end = end
			}
			return nil
		}
		err := c.open(seg, next, end)
		switch again, _, _ := c.h.segmentOf(c.revision); {
		case err == nil:
			return nil
		case again != seg: // it was packed or deleted meanwhile
		case errors.Is(err, fs.ErrNotExist):
			return seg.corrupt(0, c.revision, "the segment is missing")
		default:
			return err
		}
	}
}

func (c *Cursor) open(seg *segment, next log.Revision, end int64) error {
	if err := c.Close(); err != nil {
		return err
	}
	f, err := os.Open(seg.path)
	if err != nil {
		return err
	}
	if err := c.start(f, seg, next, end); err != nil {
		f.Close()
		return err
	}
	return nil
}

func (c *Cursor) start(f *os.File, seg *segment, next log.Revision, end int64) error {
	head, err := readHeader(f, seg.path, seg.first)
	if err != nil {
		return err
	}
	if head.version != seg.version {
		if head.before != seg.before {
			return seg.corrupt(0, seg.first, "the file belongs to another history")
		}
		// Pack has already replaced the file, but not updated the segment. The records are
		// the same.
		seg, end = &segment{path: seg.path, header: head, next: seg.next}, 0
	}
	at, err := seg.seek(f, c.revision)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if end == 0 {
		end = info.Size()
	}
	if seg.version == versionPacked {
		c.reader = &blockReader{f: f, size: end, offset: at.offset, skipChainCheck: c.skipChainCheck}
	} else {
		p := &plainReader{frames: frames{f: f, offset: at.offset, end: end, buf: c.buf}, skipChainCheck: c.skipChainCheck, chain: at.before}
		if !at.before.IsZero() || at.revision == 1 {
			p.chainRevision = at.revision
		}
		c.reader = p
	}
	c.seg, c.file, c.until = seg, f, next
	return nil
}

// Close closes the cursor's file. It may be called twice.
func (c *Cursor) Close() error {
	if c.file == nil {
		return nil
	}
	if p, ok := c.reader.(*plainReader); ok {
		c.buf = p.buf
	}
	err := c.file.Close()
	c.seg, c.until, c.file, c.reader = nil, 0, nil, nil
	return err
}
