package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/progress"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// segmentSize is the size at which a segment is sealed and the next one begins. A batch is
// never divided, so a segment can be larger by one batch.
const segmentSize = 64 << 20

// ErrGap is returned by Append if the records do not directly follow the last one. Then
// nothing was written.
var ErrGap = errors.New("a revision is missing")

// History is a directory of segments. Only one goroutine may append, but any number may
// read and call Sync at the same time.
type History struct {
	dir         string
	logger      *slog.Logger
	segmentSize int64

	readOnly    bool
	damage      error                  // the damage at which a read-only history ends
	meta        *eventpb.ArchiveHeader // description of an exported file
	stateOffset int64                  // offset of the state in an exported file; 0: there is none

	mu          sync.RWMutex
	segments    []*segment     // sorted by revision; only the last one is written to
	chain       log.Hash       // chain value of the last record
	checkpoints []log.Revision // sorted
	lost        []Lost         // sorted; also those that are awaited
	inserted    []Lost         // what Insert has added since the last Check began
	expect      expectation

	// syncing must be held to make the last segment durable or to replace it.
	syncing  sync.Mutex
	file     *os.File     // the last segment, if it is plain
	floor    log.Revision // first revision of the history; 0: unknown
	synced   log.Revision
	writeErr error // after this error, nothing can be written or reported as durable; set with mu held too
	closed   bool

	buf []byte // belongs to the appending goroutine
	// appending is held, before syncing, while the end of the history changes. Only SplitAt competes for it.
	appending sync.Mutex

	// checkpointing is held while a checkpoint is written, because two writers may write
	// the same one.
	checkpointing sync.Mutex
}

// Open opens or creates the history in a directory that nobody else may use. If a crash has
// left an incomplete record at the very end, Open cuts it off and logs that. It does not
// change any other damage. Then damaged records cannot be read, see Lost, and new records
// are written to a new segment.
//
// segmentBytes is the maximum size of a segment. 0 means the default, 64 MiB.
func Open(dir string, segmentBytes int64, logger *slog.Logger) (*History, error) {
	h := &History{dir: dir, logger: logger, segmentSize: cmp.Or(segmentBytes, segmentSize)}
	if err := h.open(); err != nil {
		return nil, fmt.Errorf("history %s: %w", dir, err)
	}
	return h, nil
}

// OpenReadOnly opens the current content of a history that another process may be writing.
// It repairs nothing. Only damaged records cannot be read, and Verify reports them.
func OpenReadOnly(dir string, logger *slog.Logger) (*History, error) {
	h := &History{dir: dir, logger: logger, segmentSize: segmentSize, readOnly: true, writeErr: errReadOnly}
	if err := h.open(); err != nil {
		return nil, fmt.Errorf("history %s: %w", dir, err)
	}
	return h, nil
}

var errReadOnly = errors.New("was opened read-only")

// First returns the oldest revision that is kept. For an empty history it is 1.
func (h *History) First() log.Revision {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if len(h.segments) == 0 {
		return 1
	}
	return h.segments[0].first
}

// Last returns the last revision and its chain value. For an empty history the revision is
// 0.
func (h *History) Last() (log.Revision, log.Hash) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.lastLocked(), h.chain
}

func (h *History) lastLocked() log.Revision {
	if n := len(h.segments); n > 0 {
		return h.segments[n-1].next - 1
	}
	return 0
}

// Synced returns the last revision that is known to be durable.
func (h *History) Synced() log.Revision {
	h.syncing.Lock()
	defer h.syncing.Unlock()
	return h.synced
}

// Begin sets the revision and chain value after which an empty history will begin.
func (h *History) Begin(last log.Revision, chain log.Hash) error {
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if h.writeErr != nil {
		return h.writeErr
	}
	if len(h.segments) > 0 {
		return fmt.Errorf("history %s: has records already", h.dir)
	}
	if _, err := h.createSegment(last+1, chain); err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	h.synced = last
	h.mu.Lock()
	defer h.mu.Unlock()
	h.chain = chain
	return nil
}

// ChainBeforeFirst returns the chain value before the first record.
func (h *History) ChainBeforeFirst() log.Hash {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if len(h.segments) == 0 {
		return log.Hash{}
	}
	return h.segments[0].before
}

// segmentOf returns the segment with a revision, and its current limits. It returns nil if
// there is no such record.
func (h *History) segmentOf(revision log.Revision) (seg *segment, next log.Revision, end int64) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	low, high := 0, len(h.segments)
	for low < high {
		if mid := (low + high) / 2; h.segments[mid].first <= revision {
			low = mid + 1
		} else {
			high = mid
		}
	}
	if low == 0 {
		return nil, 0, 0
	}
	seg = h.segments[low-1]
	if revision >= seg.next {
		return nil, 0, 0
	}
	return seg, seg.next, seg.end
}

// Append writes records that follow the last one, in one write. They are durable after the
// next Sync. Only one goroutine may append.
func (h *History) Append(records []log.Record) error {
	if len(records) == 0 {
		return nil
	}
	h.appending.Lock()
	defer h.appending.Unlock()
	last, chain := h.Last()
	h.buf = h.buf[:0]
	for i := range records {
		r := &records[i]
		if want := last + 1 + log.Revision(i); r.Revision != want {
			return fmt.Errorf("history %s: revision %d, want %d: %w", h.dir, r.Revision, want, ErrGap)
		}
		if recordSize(r) > maxBody {
			return fmt.Errorf("history %s: record %d of %d bytes: %w", h.dir, r.Revision, recordSize(r), log.ErrTooLarge)
		}
		h.buf = appendRecord(h.buf, r)
	}
	seg, err := h.segmentForWrite(int64(len(h.buf)), records[0].Revision, chain)
	if err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	if _, err := h.file.WriteAt(h.buf, seg.end); err != nil {
		return errors.Join(fmt.Errorf("history %s: revision %d: %w", h.dir, records[0].Revision, err), h.file.Truncate(seg.end))
	}
	durable.WriteBehind(h.file, seg.end, int64(len(h.buf)))
	end := seg.end
	for i := range records {
		seg.addMark(records[i].Revision, end, chain)
		end, chain = end+int64(recordSize(&records[i])), records[i].Chain
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	seg.next, seg.end = records[len(records)-1].Revision+1, end
	h.chain = records[len(records)-1].Chain
	return nil
}

// segmentForWrite returns the segment for the next n bytes. It begins a new one if the last one is
// full. Only then does it wait for a Sync that is in progress.
func (h *History) segmentForWrite(n int64, first log.Revision, before log.Hash) (*segment, error) {
	if seg := h.segmentWithRoom(n); seg != nil {
		return seg, nil
	}
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if h.writeErr != nil {
		return nil, h.writeErr
	}
	if len(h.segments) > 0 {
		if err := h.syncLocked(); err != nil {
			return nil, err
		}
	}
	return h.createSegment(first, before)
}

// segmentWithRoom returns the last segment if n more bytes can be written to it, and nil otherwise. The caller
// must hold h.appending, so that nobody replaces h.file.
func (h *History) segmentWithRoom(n int64) *segment {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if h.writeErr != nil || h.file == nil || len(h.segments) == 0 {
		return nil
	}
	if seg := h.segments[len(h.segments)-1]; seg.end+n <= h.segmentSize || seg.next == seg.first {
		return seg
	}
	return nil
}

// stopWrites sets writeErr, and returns it. The caller must hold h.syncing.
func (h *History) stopWrites(err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writeErr = err
	return err
}

// createSegment creates the segment that begins with a revision, and makes it the last one.
func (h *History) createSegment(first log.Revision, before log.Hash) (*segment, error) {
	if h.floor == 0 {
		if err := errors.Join(h.markBounded(), h.setFloor(first)); err != nil {
			return nil, err
		}
	}
	seg := &segment{
		path: filepath.Join(h.dir, segmentName(first)), header: header{versionPlain, first, before},
		next: first, end: headerSize, indexed: true,
	}
	f, err := os.OpenFile(seg.path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, fileMode)
	if err != nil {
		return nil, err
	}
	if _, err = f.WriteAt(appendHeader(nil, versionPlain, first, before), 0); err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = durable.SyncDir(h.dir)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(seg.path))
	}
	if h.file != nil {
		if err := h.file.Close(); err != nil {
			return nil, errors.Join(h.stopWrites(err), f.Close())
		}
	}
	h.file = f
	h.anchorOrLog(first, before)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.segments = append(h.segments, seg)
	return seg, nil
}

// Sync makes all records durable that were appended before the call.
func (h *History) Sync() error {
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if err := h.syncLocked(); err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	return nil
}

// SyncTo is like Sync, but fails if the history does not reach a revision. The state of a node is ahead of its
// history while the disk hangs or is full.
func (h *History) SyncTo(revision log.Revision) error {
	if last, _ := h.Last(); last < revision {
		return fmt.Errorf("history %s: ends at revision %d, and does not have %d yet", h.dir, last, revision)
	}
	return h.Sync()
}

// syncLocked does the work of Sync. The caller must hold h.syncing. An error is final: the
// kernel may have dropped the pages, and would report success the next time.
func (h *History) syncLocked() error {
	if h.writeErr != nil {
		return h.writeErr
	}
	last, _ := h.Last()
	if last == h.synced {
		return nil
	}
	if h.file == nil { // a packed segment is durable
		h.synced = last
		return nil
	}
	if err := durable.SyncData(h.file); err != nil {
		return h.stopWrites(err)
	}
	h.synced = last
	return nil
}

// Close makes everything durable and closes the last segment.
func (h *History) Close() error {
	h.syncing.Lock()
	defer h.syncing.Unlock()
	if h.closed {
		return nil
	}
	var err error
	if !h.readOnly {
		err = h.syncLocked()
	}
	h.closed = true
	_ = h.stopWrites(log.ErrClosed)
	if h.file != nil {
		err = errors.Join(err, h.file.Close())
	}
	if err != nil {
		return fmt.Errorf("history %s: %w", h.dir, err)
	}
	return nil
}

// Read calls fn for each existing record from first to last, both inclusive, in order. It
// stops when fn returns an error. Event is valid only during the call.
func (h *History) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return h.read(ctx, first, last, false, fn)
}

func (h *History) read(ctx context.Context, first, last log.Revision, whole bool, fn func(log.Record) error) error {
	c, err := h.Cursor(first)
	if err != nil {
		return err
	}
	defer c.Close()
	var seg *segment
	var chain log.Hash
	for revision := first; revision <= last; revision++ {
		if err := ctx.Err(); err != nil {
			return err
		}
		r, err := c.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		leftOut := errors.Is(err, ErrLeftOut)
		if err != nil && !leftOut {
			return err
		}
		if seg != nil && r.Revision == c.seg.first && c.seg.before != chain {
			return c.seg.chainBreakError(chain)
		}
		seg, chain = c.seg, r.Chain
		if revision%reportEvery == 0 {
			head, _ := h.Last()
			progress.Report("events read", int(revision-first), int(min(last, head)-first))
		}
		if leftOut && whole {
			continue
		}
		if err != nil {
			return err
		}
		if err := fn(r); err != nil {
			return err
		}
	}
	return nil
}

// ReadPresent does the same as Read, but skips records that a filtered export does not
// contain.
func (h *History) ReadPresent(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return h.read(ctx, first, last, true, fn)
}

// Record returns one record. The caller owns its bytes.
func (h *History) Record(ctx context.Context, revision log.Revision) (log.Record, error) {
	found := log.Record{}
	err := h.Read(ctx, revision, revision, func(r log.Record) error {
		found = r
		found.Event = append([]byte(nil), r.Event...)
		return nil
	})
	if err == nil && found.Revision != revision {
		last, _ := h.Last()
		err = fmt.Errorf("history %s: revision %d does not exist; the last one is %d", h.dir, revision, last)
	}
	return found, err
}

// reportEvery is the number of records between two reports of progress.
const reportEvery = 4096
