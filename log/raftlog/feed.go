package raftlog

import (
	"context"
	"sync"

	"github.com/varve-net/varve/log"
)

// feed keeps the newest records in memory, so that readers at the end need no disk access.
// It also notifies them of new ones. Older records are in history.
type feed struct {
	mu      sync.Mutex
	ring    []log.Record // length feedRecords, or nil at first; the index of a record is its revision modulo that
	held    int          // number of consecutive records; the last one is the head
	bytes   int          // size of their events
	head    log.Revision
	chain   log.Hash
	changed signal // wakes when head changes, while mu is held
}

// Limits of a feed; the first one that is reached counts. An event keeps the memory of its
// Raft entry, which is freed when the last event of the entry is removed.
const (
	feedRecords = 4096
	feedBytes   = 8 << 20
)

// reset sets the head to a revision and removes all records.
func (f *feed) reset(head log.Revision, chain log.Hash) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ring, f.held, f.bytes = nil, 0, 0
	f.head, f.chain = head, chain
	f.changed.wake()
}

// publish adds records after the head. It keeps their events.
func (f *feed) publish(records []log.Record) {
	if len(records) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ring == nil {
		f.ring = make([]log.Record, feedRecords)
	}
	for i := range records {
		r := &records[i]
		if f.held == feedRecords {
			f.forget(r.Revision - feedRecords)
		}
		*f.at(r.Revision) = *r
		f.held++
		f.bytes += len(r.Event)
		for f.held > 1 && f.bytes > feedBytes {
			f.forget(r.Revision + 1 - log.Revision(f.held))
		}
	}
	last := &records[len(records)-1]
	f.head, f.chain = last.Revision, last.Chain
	f.changed.wake()
}

func (f *feed) at(revision log.Revision) *log.Record { return &f.ring[revision%feedRecords] }

// forget removes the oldest record.
func (f *feed) forget(oldest log.Revision) {
	r := f.at(oldest)
	f.bytes -= len(r.Event)
	f.held--
	*r = log.Record{}
}

// last returns the head and its chain value.
func (f *feed) last() (log.Revision, log.Hash) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.head, f.chain
}

// next returns a channel that is closed when the head changes.
func (f *feed) next() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed.next()
}

// from copies records from a revision on into buf, as many as fit. If there are none, there
// are two cases. If wait is nil, the revision is older than the feed, and history has the
// records up to head. Otherwise the revision does not exist yet, and wait is closed when it
// may.
func (f *feed) from(revision log.Revision, buf []log.Record) (n int, head log.Revision, wait <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if revision > f.head {
		return 0, f.head, f.changed.next()
	}
	behind := f.head - revision // distance from the head; 0 is the head itself
	if behind >= log.Revision(f.held) {
		return 0, f.head, nil
	}
	for n = 0; n < len(buf) && revision <= f.head; n++ {
		buf[n] = *f.at(revision)
		revision++
	}
	return n, f.head, nil
}

// wait returns when the head has reached a revision, or when a context or the log (stopped)
// has ended.
func (f *feed) wait(ctx context.Context, revision log.Revision, stopped <-chan struct{}) (reached bool) {
	for {
		_, head, changed := f.from(revision, nil)
		if head >= revision {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-stopped:
			return false
		}
	}
}
