package journal

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/varve-net/varve/internal/x/durable"
)

// Errors.
var (
	// ErrFull: the journal has reached its maximum size, or the disk is full. No record of
	// the append is in the journal. Appends work again when there is room.
	ErrFull = errors.New("journal is full")
	// ErrDamaged: a file is damaged, and not only at its end.
	ErrDamaged = errors.New("journal is damaged")
	// ErrCompacted: records after the requested number were removed.
	ErrCompacted = errors.New("records were compacted")
	// ErrClosed: the journal was closed or has failed. The message says why.
	ErrClosed = errors.New("journal is closed")
	// ErrLocked: another process uses the journal.
	ErrLocked = errors.New("journal is in use by another process")
)

// Defaults of Config.
const (
	DefaultMaxBytes     = 256 << 20
	DefaultSegmentBytes = 8 << 20
)

// MaxRecord is the maximum size of a record in bytes.
const MaxRecord = 1 << 20

// Config says where a journal is, and how large it can become.
type Config struct {
	Dir string // created if it does not exist
	// MaxBytes limits the size of all files together; 0: DefaultMaxBytes. During a
	// compaction, the remaining records count twice.
	MaxBytes int64
	// SegmentBytes is the size at which a file is closed; 0: DefaultSegmentBytes.
	SegmentBytes int64
}

// Record is a record with its number. Numbers begin at 1.
type Record struct {
	Seq  uint64
	Data []byte
}

// Journal is a directory of files with records. It is safe for concurrent use.
type Journal struct {
	config Config
	lock   *os.File

	mu       sync.Mutex
	segments []*segment // oldest first; the last one is written to
	index    []position // positions of all records, sorted by number
	last     uint64     // number of the newest durable record, which may have been removed
	shipped  uint64
	dropped  uint64        // highest number that compaction has removed
	grown    chan struct{} // closed and replaced whenever last changes
	err      error         // why no records can be appended any more

	queue           []byte     // records for the next write
	queuedPositions []position // their positions; offsets count from the start of queue
	next            uint64     // number of the next record
	writing         bool
	openBatch       *batch // the batch for records that are appended now

	compacting sync.Mutex
}

// batch contains the records that one write and one fdatasync make durable.
type batch struct {
	done chan struct{}
	err  error
}

// position says where a record is.
type position struct {
	seq     uint64
	segment *segment
	offset  int64
	length  int // size of its bytes, without the record's header
}

// end returns the offset after the record.
func (p position) end() int64 { return p.offset + recordHeader + int64(p.length) }

// Open opens the journal in a directory, and cuts off an incomplete write at its end. The
// error can be ErrDamaged or ErrLocked.
func Open(c Config) (*Journal, error) {
	if c.MaxBytes == 0 {
		c.MaxBytes = DefaultMaxBytes
	}
	if c.SegmentBytes == 0 {
		c.SegmentBytes = DefaultSegmentBytes
	}
	j := &Journal{config: c, grown: make(chan struct{}), next: 1}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	if err := j.open(); err != nil {
		return nil, errors.Join(fmt.Errorf("journal %s: %w", c.Dir, err), j.Close())
	}
	return j, nil
}

func (j *Journal) open() (err error) {
	if j.lock, err = lockDir(j.config.Dir); err != nil {
		return err
	}
	firsts, err := listSegments(j.config.Dir)
	if err != nil {
		return err
	}
	for i, first := range firsts {
		s, err := openSegment(j.config.Dir, first)
		if err != nil {
			return err
		}
		j.segments = append(j.segments, s)
		if err := j.load(s, i == len(firsts)-1); err != nil {
			return fmt.Errorf("%s: %w", filepath.Base(s.path()), err)
		}
	}
	if len(firsts) > 0 {
		j.last = max(j.last, firsts[len(firsts)-1]-1)
	}
	j.next = j.last + 1
	if len(j.segments) == 0 {
		return j.roll(j.next)
	}
	return nil
}

// load adds the records of a file to the index, except for those that an interrupted
// compaction has left twice.
func (j *Journal) load(s *segment, newest bool) error {
	return s.scan(newest, func(seq uint64, offset int64, data []byte) error {
		if seq <= j.last {
			return nil
		}
		j.index = append(j.index, position{seq, s, offset, len(data)})
		j.last = seq
		return nil
	})
}

// roll closes the last file and begins a new one with record first.
func (j *Journal) roll(first uint64) error {
	if n := len(j.segments); n > 0 {
		if err := j.segments[n-1].trim(); err != nil {
			return err
		}
		if err := j.segments[n-1].file.Sync(); err != nil {
			return err
		}
	}
	s, err := createSegment(j.config.Dir, first)
	if err != nil {
		return err
	}
	j.segments = append(j.segments, s)
	return nil
}

// Append makes all records durable, or none, and returns the number of the first one. The
// others have the following numbers. Concurrent appends share one fdatasync. The error can
// be ErrFull or ErrClosed.
func (j *Journal) Append(records ...[]byte) (first uint64, err error) {
	for _, r := range records {
		if len(r) > MaxRecord {
			return 0, fmt.Errorf("journal: a record of %d bytes is too large; the maximum is %d", len(r), MaxRecord)
		}
	}
	j.mu.Lock()
	if j.err != nil {
		defer j.mu.Unlock()
		return 0, j.err
	}
	if len(records) == 0 {
		defer j.mu.Unlock()
		return j.next, nil
	}
	need := int64(0)
	for _, r := range records {
		need += recordHeader + int64(len(r))
	}
	if size := j.size() + int64(len(j.queue)); size+need > j.config.MaxBytes {
		defer j.mu.Unlock()
		return 0, fmt.Errorf("journal %s: %w: %d bytes of %d", j.config.Dir, ErrFull, size, j.config.MaxBytes)
	}
	first = j.next
	// One call may bring a backlog of 32 MiB. Growing in steps would take several times as much memory.
	j.queue, j.queuedPositions = slices.Grow(j.queue, int(need)), slices.Grow(j.queuedPositions, len(records))
	for _, r := range records {
		j.queuedPositions = append(j.queuedPositions, position{seq: j.next, offset: int64(len(j.queue)), length: len(r)})
		j.queue = appendRecord(j.queue, j.next, len(j.queuedPositions)-1, r)
		j.next++
	}
	if j.openBatch == nil {
		j.openBatch = &batch{done: make(chan struct{})}
	}
	mine := j.openBatch
	lead := !j.writing
	if lead {
		j.writing = true
	}
	j.mu.Unlock()
	if lead {
		j.write()
	}
	<-mine.done
	if mine.err != nil {
		return 0, fmt.Errorf("journal %s: %w", j.config.Dir, mine.err)
	}
	return first, nil
}

// write makes batches durable until nobody is waiting.
func (j *Journal) write() {
	for {
		j.mu.Lock()
		b, queue, places := j.openBatch, j.queue, j.queuedPositions
		if b == nil {
			j.writing = false
			j.mu.Unlock()
			return
		}
		j.openBatch, j.queue, j.queuedPositions = nil, nil, nil
		at, err := j.target()
		j.mu.Unlock()

		if err == nil {
			err = at.append(queue)
		}

		j.mu.Lock()
		if err == nil {
			for _, p := range places {
				p.segment, p.offset = at, at.size+p.offset
				j.index = append(j.index, p)
			}
			at.size += int64(len(queue))
			j.last = places[len(places)-1].seq
			close(j.grown)
			j.grown = make(chan struct{})
		} else {
			j.undo(places, err)
		}
		j.mu.Unlock()
		b.err = err
		close(b.done)
	}
}

// target returns the file for the next batch.
func (j *Journal) target() (*segment, error) {
	at := j.segments[len(j.segments)-1]
	if at.size < j.config.SegmentBytes {
		return at, nil
	}
	if err := j.roll(j.last + 1); err != nil {
		return nil, wrapNoSpace(err)
	}
	return j.segments[len(j.segments)-1], nil
}

// undo makes the numbers of a failed batch free again. Later records that are waiting
// already have higher numbers, so they fail too.
func (j *Journal) undo(places []position, err error) {
	if later := j.openBatch; later != nil {
		later.err = err
		close(later.done)
	}
	j.openBatch, j.queue, j.queuedPositions = nil, nil, nil
	j.next = places[0].seq
	if !errors.Is(err, ErrFull) && j.err == nil {
		// The content of the disk is unknown now. The next Open finds out.
		j.err = fmt.Errorf("journal %s: %w: %w", j.config.Dir, ErrClosed, err)
	}
}

// wrapNoSpace recognizes errors that mean a lack of space.
func wrapNoSpace(err error) error {
	if durable.IsFull(err) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// Last returns the number of the newest durable record; 0: there never was one.
func (j *Journal) Last() uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.last
}

// Size returns the size of all files in bytes.
func (j *Journal) Size() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.size()
}

func (j *Journal) size() (n int64) {
	for _, s := range j.segments {
		n += s.size
	}
	return n
}

// Wait returns when there is a record with a number greater than after, or when ctx ends.
func (j *Journal) Wait(ctx context.Context, after uint64) error {
	for {
		j.mu.Lock()
		last, grown, err := j.last, j.grown, j.err
		j.mu.Unlock()
		switch {
		case last > after:
			return nil
		case err != nil:
			return err
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// maxReadBytes limits how many bytes of records Read returns, unless the first one is larger.
const maxReadBytes = 1 << 20

// Read returns the records with numbers greater than after, in order. It returns at most
// limit records and about one MiB. The error is ErrCompacted if one of the next records was
// removed.
func (j *Journal) Read(after uint64, limit int) ([]Record, error) {
	j.mu.Lock()
	if after < j.dropped {
		defer j.mu.Unlock()
		return nil, fmt.Errorf("journal %s: %w: up to %d, but those after %d were requested", j.config.Dir, ErrCompacted, j.dropped, after)
	}
	places := j.positionsAfter(after, limit, maxReadBytes)
	j.mu.Unlock()
	return readAll(places)
}

// Replay calls fn for every existing record, in order.
func (j *Journal) Replay(fn func(Record) error) error {
	const some = 1024
	for after := uint64(0); ; {
		j.mu.Lock()
		places := j.positionsAfter(after, some, math.MaxInt64)
		j.mu.Unlock()
		records, err := readAll(places)
		if err != nil {
			return err
		}
		for _, r := range records {
			if err := fn(r); err != nil {
				return err
			}
			after = r.Seq
		}
		if len(records) < some {
			return nil
		}
	}
}

// positionsAfter returns a copy of the index for numbers greater than seq, and keeps the files of
// these records open. It returns at most limit records, and limits their total size unless
// the first one is larger.
func (j *Journal) positionsAfter(seq uint64, limit int, bytes int64) []position {
	i, found := slices.BinarySearchFunc(j.index, seq, func(p position, seq uint64) int {
		switch {
		case p.seq < seq:
			return -1
		case p.seq > seq:
			return 1
		}
		return 0
	})
	if found {
		i++
	}
	n := 0
	for _, p := range j.index[i:min(i+limit, len(j.index))] {
		if bytes -= int64(p.length); bytes < 0 && n > 0 {
			break
		}
		p.segment.hold()
		n++
	}
	return slices.Clone(j.index[i : i+n])
}

// readBytes is how much of a file is read at once, unless a record is larger.
const readBytes = 128 << 10

// adjacent returns how many of the first records follow each other directly in one file and
// can be read at once.
func adjacent(places []position) int {
	first := places[0]
	n, end := 1, first.end()
	for n < len(places) && places[n].segment == first.segment && places[n].offset == end && places[n].end()-first.offset <= readBytes {
		end = places[n].end()
		n++
	}
	return n
}

func readAll(places []position) ([]Record, error) {
	records := make([]Record, 0, len(places))
	var errs []error
	for len(places) > 0 {
		run := adjacent(places)
		var err error
		if records, err = places[0].segment.read(records, places[:run]); err != nil {
			errs = append(errs, fmt.Errorf("journal: %w", err))
		}
		for _, p := range places[:run] {
			_ = p.segment.release() // only read from
		}
		places = places[run:]
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return records, nil
}

// Close closes the files. It completes waiting appends first.
func (j *Journal) Close() error {
	j.mu.Lock()
	if j.err == nil {
		j.err = fmt.Errorf("journal %s: %w", j.config.Dir, ErrClosed)
		close(j.grown)
		j.grown = make(chan struct{})
	}
	waiting := j.openBatch
	j.mu.Unlock()
	if waiting != nil {
		<-waiting.done
	}
	j.compacting.Lock()
	defer j.compacting.Unlock()
	j.mu.Lock()
	defer j.mu.Unlock()
	var errs []error
	if n := len(j.segments); n > 0 {
		errs = append(errs, j.segments[n-1].trim())
	}
	for _, s := range j.segments {
		errs = append(errs, s.release())
	}
	j.segments = nil
	if j.lock != nil {
		errs = append(errs, j.lock.Close())
		j.lock = nil
	}
	return errors.Join(errs...)
}
