package raftlog

import (
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// queue collects the requests that wait for the next Raft entry.
type queue struct {
	maxEvents, maxBytes int
	linger              time.Duration

	mu       sync.Mutex
	waiting  []*request
	busy     bool          // the requests that nextBatch returned last have no answer yet; see idle
	closeErr error         // what put returns after close
	wake     chan struct{} // capacity 1: a request waits, or refuse is set

	previous int // number of requests in the previous entry; only the proposer uses it
}

func newQueue(c *Config) *queue {
	return &queue{
		maxEvents: c.MaxBatchEvents, maxBytes: c.MaxBatchBytes - log.BatchOverhead,
		linger: c.Linger, wake: make(chan struct{}, 1),
	}
}

// put adds a request. After close it returns an error.
func (q *queue) put(r *request) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closeErr != nil {
		return q.closeErr
	}
	q.waiting = append(q.waiting, r)
	timing.Wake(q.wake)
	return nil
}

// close makes later calls of put fail, and answers all waiting requests with the error.
func (q *queue) close(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closeErr != nil {
		return
	}
	q.closeErr = err
	answerAll(q.waiting, nil, err)
	q.waiting = nil
	timing.Wake(q.wake)
}

// state returns how many requests wait, and whether the queue was closed.
func (q *queue) state() (waiting int, closed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting), q.closeErr != nil
}

// idle tells whether no request waits, and all earlier ones have their answers.
func (q *queue) idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) == 0 && !q.busy
}

// answered records that all requests which take returned have their answers.
func (q *queue) answered() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.busy = false
}

// take waits for requests and returns those of the next entry, in the order of arrival. It
// returns false after close.
//
// At this time the previous entry is durable and is being applied. Its clients get their
// answers all at once, and send their next requests within microseconds of each other.
// Without a delay, the first of them would start an entry with the requests that arrived in
// the meantime, and the others would have to wait for the entry after it. That would go on
// for ever: two half-filled entries in turn. So take waits until the clients of the
// previous entry are back too, but not longer than linger. A client that is alone never
// waits.
func (q *queue) take() ([]*request, bool) {
	waiting, closed := q.state()
	expect := waiting + q.previous
	for waiting == 0 && !closed {
		<-q.wake
		waiting, closed = q.state()
	}
	if q.linger > 0 && waiting < expect {
		timer := time.NewTimer(q.linger)
		for lingering := true; lingering && waiting < expect && !closed; waiting, closed = q.state() {
			select {
			case <-q.wake:
			case <-timer.C:
				lingering = false
			}
		}
		timer.Stop()
	}
	if closed {
		return nil, false
	}
	batch := q.nextBatch()
	q.previous = len(batch)
	return batch, true
}

// nextBatch removes the requests that fit into one entry. It drops requests whose context
// has ended, because their Append has already returned.
func (q *queue) nextBatch() []*request {
	q.mu.Lock()
	defer q.mu.Unlock()
	var batch []*request
	events, bytes, n := 0, 0, 0
	for _, r := range q.waiting {
		if r.ctx.Err() == nil {
			if len(batch) > 0 && (events+len(r.events) > q.maxEvents || bytes+r.size > q.maxBytes) {
				break
			}
			batch = append(batch, r)
			events, bytes = events+len(r.events), bytes+r.size
		}
		n++
	}
	left := copy(q.waiting, q.waiting[n:])
	clear(q.waiting[left:])
	q.waiting = q.waiting[:left]
	q.busy = true
	return batch
}
