package dns

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// The code in backlog*.go holds the DNS proxy's records until its journal has them, so that no response waits for the disk
// (ADR 120).
//
//	Add --+--> memory of the process -- after syncDelay: one write and one sync --> journal
//	      +--> ring in the kernel ----- only if the process was killed -----------> next process
//
// The journal still begins a write only when the one before it is durable. So a power loss costs the backlog, and
// tears at most one write.

const (
	// syncDelay is how long records are collected for one sync.
	syncDelay = 50 * time.Millisecond
	// retryDelay is the pause after a write has failed.
	retryDelay = time.Second
	// maxBytes limits all waiting records, also those that are not in the ring. One Add may exceed it.
	maxBytes = 32 << 20
)

// ErrFull says that too many records wait for the disk.
var ErrFull = errors.New("too many responses wait for the disk, which does not finish its writes; check the disk of the state directory")

var errClosed = errors.New("the journal is closed")

// Journal is where records become durable. Only the Backlog may append to it.
type Journal interface {
	Append(records ...[]byte) (first uint64, err error)
	Last() uint64
}

// Backlog has the records that are not durable yet. It is safe for concurrent use.
type Backlog struct {
	journal Journal
	pin     string
	logger  *slog.Logger

	// writing is held across a write to the journal. Lock it before mu, which is never held that long.
	writing sync.Mutex

	mu      sync.Mutex
	ring    *ring    // nil until the first response, so that a node without DNS rules needs no memory for it
	records [][]byte // oldest first; they stay until they are durable
	bytes   int      // of records
	written uint64   // number of the newest durable record
	timer   *time.Timer
	paused  bool
	failed  error // of the last write
	full    bool  // records were refused since the last write
}

// OpenBacklog returns a paused backlog with the records that an earlier process has left at a pin. The journal may already
// have some of them, so applying the newest records twice must do no harm. salvaged says that the journal has new numbers.
func OpenBacklog(j Journal, pin string, salvaged bool, logger *slog.Logger) (*Backlog, error) {
	r, err := openRing(pin)
	if err != nil {
		return nil, fmt.Errorf("DNS responses that wait for the disk: %s: %w", pin, err)
	}
	b := &Backlog{journal: j, pin: pin, logger: logger, ring: r, written: j.Last(), paused: true}
	if r == nil {
		return b, nil
	}
	records, ok := r.records()
	continuesJournal := ok && r.written.Load() <= b.written && b.written <= r.newest.Load()
	if continuesJournal || (ok && salvaged) {
		b.records, b.bytes = records, size(records)
	} else if !ok || len(records) > 0 {
		logger.Warn("DNS responses of an earlier proxy are dropped, because they are damaged or belong to another journal",
			"pin", pin, "records", len(records))
		r.head.Store(r.tail.Load())
	}
	r.written.Store(b.written)
	r.newest.Store(b.last())
	return b, nil
}

func size(records [][]byte) (n int) {
	for _, r := range records {
		n += len(r)
	}
	return n
}

// Waiting returns the records that are not durable, and the number of the first one.
func (b *Backlog) Waiting() (first uint64, records [][]byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.written + 1, b.records
}

// Last returns the number of the newest record; 0: there never was one.
func (b *Backlog) Last() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last()
}

func (b *Backlog) last() uint64 { return b.written + uint64(len(b.records)) }

// Add takes all records or none, and returns the number of the first one. It never waits for the disk. promised are
// those of the records that must survive the process.
func (b *Backlog) Add(records, promised [][]byte) (first uint64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failed != nil {
		return 0, b.failed
	}
	if b.ring == nil && len(promised) > 0 {
		b.createRing()
	}
	if b.bytes >= maxBytes || (len(promised) > 0 && !b.ring.add(promised)) {
		if !b.full {
			b.logger.Error("new DNS responses are refused", "error", ErrFull)
		}
		b.full = true
		return 0, ErrFull
	}
	first = b.last() + 1
	b.records, b.bytes = append(b.records, records...), b.bytes+size(records)
	if b.ring != nil {
		b.ring.newest.Store(b.last())
	}
	b.schedule(syncDelay)
	return first, nil
}

func (b *Backlog) createRing() {
	var err error
	b.ring, err = createRing(b.pin)
	if err != nil {
		b.logger.Error("if this proxy is killed, it loses the DNS responses that wait for the disk; let it write to --bpf-root",
			"pin", b.pin, "error", err)
		b.ring = ringIn(make([]byte, ringBytes), nil)
	}
	b.ring.written.Store(b.written)
	b.ring.newest.Store(b.last())
}

// schedule makes sure that waiting records get written. The caller holds b.mu.
func (b *Backlog) schedule(delay time.Duration) {
	if b.timer != nil || b.paused || len(b.records) == 0 {
		return
	}
	b.timer = time.AfterFunc(delay, func() {
		b.writing.Lock()
		defer b.writing.Unlock()
		b.mu.Lock()
		paused := b.paused
		b.mu.Unlock()
		next := syncDelay
		if !paused && b.write() != nil {
			next = retryDelay
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		b.timer = nil
		b.schedule(next)
	})
}

// Flush returns when all records from before the call are durable. Add does not wait for it.
func (b *Backlog) Flush() error {
	b.writing.Lock()
	defer b.writing.Unlock()
	return b.write()
}

// write appends the waiting records to the journal. After an error they still wait. The caller holds b.writing.
func (b *Backlog) write() error {
	b.mu.Lock()
	records, r, tail := b.records, b.ring, uint64(0)
	if r != nil {
		tail = r.tail.Load()
	}
	b.mu.Unlock()
	if len(records) == 0 {
		return nil
	}
	if r != nil {
		if err := r.pinAgain(b.pin); err != nil {
			b.logger.Debug("the pin of the backlog is lost", "error", err) // the agent reports lost pins
		}
	}
	_, err := b.journal.Append(records...)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		if b.failed == nil {
			b.logger.Error("new DNS responses are refused, because earlier ones cannot be written to disk", "error", err)
		}
		b.failed = err
		return err
	}
	if b.failed != nil || b.full {
		b.logger.Info("DNS responses can be written to disk again")
	}
	b.failed, b.full = nil, false
	b.records, b.bytes = append([][]byte(nil), b.records[len(records):]...), b.bytes-size(records)
	b.written += uint64(len(records))
	if r != nil {
		r.head.Store(tail)
		r.written.Store(b.written)
	}
	return nil
}

// Err returns why records are refused, or nil.
func (b *Backlog) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failed == nil && b.full {
		return ErrFull
	}
	return b.failed
}

// Pause lets no further write begin, except by Flush.
func (b *Backlog) Pause() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paused = true
}

// Resume writes records again as they come.
func (b *Backlog) Resume() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paused = false
	b.schedule(syncDelay)
}

// Close waits for a running write. Promised records that are not durable stay in the ring, for the next process.
func (b *Backlog) Close() error {
	b.Pause()
	b.writing.Lock()
	defer b.writing.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.ring
	b.ring, b.records, b.failed = nil, nil, errClosed
	return r.close()
}
