package raftlog

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/log"
)

// entry is one Raft entry on its way from the queue to the answers.
type entry struct {
	batch    []*request
	data     []byte
	began    time.Time
	after    log.Revision  // the last one when it was proposed
	future   raft.Future   // the answer of Raft; nil if the entry was not proposed
	durable  chan struct{} // closed when the entry is durable, or never will be
	answered chan struct{} // closed when its requests have their answers
}

// inflight contains the entries that were proposed but are not durable yet, in order. The machine removes an entry before
// it applies it. The watcher removes an entry for which Raft returns an error. The one that removes an entry answers
// its requests.
type inflight struct {
	mu      sync.Mutex
	entries []*entry
}

func (f *inflight) add(e *entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.entries = append(f.entries, e)
}

func (f *inflight) empty() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.entries) == 0
}

// takeByData removes the entry with these bytes, which Raft passes to the machine. They must be
// the same memory that was proposed. It returns nil for entries that were read from the
// disk.
func (f *inflight) takeByData(data []byte) *entry {
	return f.take(func(e *entry) bool { return len(data) > 0 && &e.data[0] == &data[0] })
}

// remove removes an entry. It returns false if that has already happened.
func (f *inflight) remove(lost *entry) bool {
	return f.take(func(e *entry) bool { return e == lost }) != nil
}

// removeAfter is remove, but first calls before, if the entry is still there. The next entry waits for that.
func (f *inflight) removeAfter(lost *entry, before func()) bool {
	return f.take(func(e *entry) bool {
		if e == lost {
			before()
		}
		return e == lost
	}) != nil
}

func (f *inflight) take(which func(*entry) bool) *entry {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.entries, which)
	if i < 0 {
		return nil
	}
	e := f.entries[i]
	f.entries = slices.Delete(f.entries, i, i+1)
	close(e.durable)
	return e
}

// answerEntry calls the observer for an entry, and then answers its requests. So the metrics already count a request when
// its client gets the answer. Only the goroutine that removed the entry from flight may call answerEntry.
func (l *Log) answerEntry(e *entry, results []log.Result, err error) {
	if l.config.Observe != nil && len(e.batch) > 0 {
		events := 0
		for _, r := range e.batch {
			events += len(r.events)
		}
		l.observeMu.Lock()
		l.config.Observe(Commit{Took: time.Since(e.began), Events: events, Results: results, Err: err})
		l.observeMu.Unlock()
	}
	answerAll(e.batch, results, err)
	close(e.answered)
}

// answerAll gives each request the error or, if that is nil, the results of its events.
func answerAll(batch []*request, results []log.Result, err error) {
	for _, r := range batch {
		if err != nil {
			r.answer <- answer{err: err}
			continue
		}
		n := len(r.events)
		r.answer <- answer{results: results[:n:n]}
		results = results[n:]
	}
}

// propose turns requests into Raft entries until the queue is closed. Only one entry at a
// time is being made durable. Meanwhile, the one before it is applied and answered, and the
// next one collects requests.
func (l *Log) propose() {
	proposed := make(chan *entry, 1)
	go l.watchProposals(proposed)
	defer close(proposed)
	for {
		batch, ok := l.queue.take()
		if !ok {
			return
		}
		if batch = l.route(batch); len(batch) == 0 {
			continue
		}
		unfit := l.unfitReason()
		if unfit != nil && l.yieldLeadership(unfit) {
			unfit = nil
			if batch = l.route(batch); len(batch) == 0 {
				continue
			}
		}
		e := &entry{batch: batch, began: time.Now(), durable: make(chan struct{}), answered: make(chan struct{})}
		if errors.Is(unfit, log.ErrNoSpace) {
			l.answerEntry(e, nil, unfit)
			proposed <- e
			continue
		}
		e.data, e.after = encode(batch), l.View().Revision()
		l.flight.add(e)
		e.future = l.currentRaft().Apply(e.data, 0)
		proposed <- e
		<-e.durable
	}
}

// encode encodes requests as the data of a Raft entry.
func encode(batch []*request) []byte {
	events, groups := make([][]byte, 0, len(batch)), make([]int, 0, len(batch))
	for _, r := range batch {
		events = append(events, r.events...)
		if r.each {
			groups = append(groups, slices.Repeat([]int{1}, len(r.events))...)
		} else {
			groups = append(groups, len(r.events))
		}
	}
	return log.EncodeBatch(events, groups...)
}

// watchProposals waits for the end of each entry, in order. It answers an entry if Raft returns an error for it, or if the log
// stops first.
func (l *Log) watchProposals(proposed <-chan *entry) {
	defer close(l.watcherDone)
	for e := range proposed {
		if e.future != nil {
			// The end of a client's context does not end the proposal, because the entry
			// contains other requests.
			err := l.await(context.Background(), e.future)
			if errors.Is(err, log.ErrNotLeader) && l.config.Forward != nil { // the entry never reached Raft
				l.flight.mu.Lock() // see answerStalled
				e.batch = l.forwardOwn(e.batch)
				l.flight.mu.Unlock()
			}
			if errors.Is(err, log.ErrUncertain) && l.config.Newest != nil && l.Err() == nil {
				l.forwardInDoubt(e, err)
			} else if err != nil && l.flight.remove(e) {
				l.answerEntry(e, nil, err)
			}
		}
		<-e.answered
		l.watchClock()
	}
}
