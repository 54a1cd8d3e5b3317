package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/journal"
)

const (
	// shipRetry is the pause before the next attempt if the log does not answer.
	shipRetry = 100 * time.Millisecond
	// queueBytes is the size limit of the journal.
	queueBytes = 64 << 20
)

// queue has the facts that wait for the log, in the order of their numbers. This node already acts on most of
// them; these are also in a journal, to survive the process. The others need something that only the log can
// give, and a caller waits for them.
type queue struct {
	journal *journal.Journal
	logger  *slog.Logger

	// writing is held while facts are added or removed. Lock it before mu, which is never held while the journal is
	// written: State must not wait for the disk.
	writing sync.Mutex

	mu      sync.Mutex
	facts   []*queuedFact
	err     error         // why the first fact could not be appended
	changed chan struct{} // closed and replaced when the queue becomes empty or gets its first fact
	ended   chan struct{} // closed when Ship has ended

	draft *fsm.Draft // the log's state at base with the waiting facts on top; nil: not computed yet
	base  log.Revision
}

// queuedFact is a fact in the queue.
type queuedFact struct {
	event    *eventpb.Event // the log sets its time during an append
	bytes    []byte         // the event as it was queued, for all other readers
	since    time.Time
	needsLog error       // what only the log can give; nil: this node already acts on the fact
	done     chan result // of capacity 1
}

type result struct {
	revision log.Revision
	err      error
}

// OpenFacts returns Facts whose queue has its journal in a directory. The node acts again at once on the facts
// that an earlier process left there.
func OpenFacts(config FactsConfig, dir string, logger *slog.Logger) (*Facts, error) {
	f := NewFacts(config)
	c := journal.Config{Dir: dir, MaxBytes: queueBytes, SegmentBytes: 1 << 20}
	j, err := journal.Open(c)
	if errors.Is(err, journal.ErrDamaged) {
		var kept int
		if kept, err = journal.Salvage(c); err == nil {
			logger.Error("the journal of events that wait for the log was damaged; some events are lost, and their endpoints have to be added again",
				"dir", dir, "kept", kept)
			j, err = journal.Open(c)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("events that wait for the log: %w", err)
	}
	q := &queue{journal: j, logger: logger, changed: make(chan struct{}), ended: make(chan struct{})}
	err = j.Replay(func(r journal.Record) error {
		if len(r.Data) == 0 {
			return nil // marks the start of a process
		}
		e, err := log.Unmarshal(r.Data)
		if err != nil {
			return fmt.Errorf("record %d: %w", r.Seq, err)
		}
		if n, ok := f.View().Node(f.Node); !ok || e.JournalSeq > n.JournalSeq {
			q.facts = append(q.facts, &queuedFact{event: e, bytes: slices.Clone(r.Data), since: time.Now(), done: make(chan result, 1)})
		}
		f.lastSeq = max(f.lastSeq, e.JournalSeq)
		return nil
	})
	f.queue = q
	if err == nil {
		err = f.reserveNumbers()
	}
	if err != nil && !errors.Is(err, log.ErrNoSpace) { // each Append tries it again
		return nil, errors.Join(fmt.Errorf("events that wait for the log: %s: %w", dir, err), j.Close())
	}
	return f, nil
}

// reserveNumbers gives this process numbers above those of all earlier ones, once. The last process may have ended while
// it was sending a fact, and that number is not known. The upper half of a number is that of a record in the journal.
func (f *Facts) reserveNumbers() (err error) {
	q := f.queue
	if q == nil || f.reserved {
		return nil
	}
	n, known := f.View().Node(f.Node)
	if known && n.JournalSeq>>32 > q.journal.Last() && q.empty() {
		q.logger.Warn("the journal of events that wait for the log is older than the log; if events were waiting in it, add their endpoints again")
		err = q.journal.Reset(n.JournalSeq >> 32)
	}
	var began uint64
	if err == nil {
		began, err = q.journal.Append([]byte{})
	}
	if errors.Is(err, journal.ErrFull) {
		return fmt.Errorf("%w; free some space: %w", err, log.ErrNoSpace)
	}
	f.lastSeq = max(f.lastSeq, began<<32)
	f.reserved = err == nil
	return err
}

// Close closes the directory. The facts in it stay.
func (f *Facts) Close() error { return f.queue.journal.Close() }

// State returns the log's state with the waiting facts on top, as far as this node already acts on them.
func (f *Facts) State() fsm.View {
	q := f.queue
	if q == nil {
		return f.View()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	view := f.View() // must be read first, so that no fact is missing that leaves the queue meanwhile
	if !slices.ContainsFunc(q.facts, func(w *queuedFact) bool { return w.needsLog == nil }) {
		return view
	}
	q.updateDraft(view)
	return q.draft.View()
}

// Waiting returns how many facts wait for the log, since when, and the error of the last attempt.
func (f *Facts) Waiting() (facts int, since time.Time, err error) {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	if len(f.queue.facts) == 0 {
		return 0, since, nil
	}
	return len(f.queue.facts), f.queue.facts[0].since, f.queue.err
}

// Ship appends the waiting facts, one after the other, until ctx ends. If the log refuses a fact on which
// this node has acted, Ship calls refused, which must undo it. It calls settled after that, and when the
// queue is empty. Ship must be called only once. When it ends, all waiting callers get an error.
func (f *Facts) Ship(ctx context.Context, refused func(context.Context, *eventpb.Event, error), settled func(context.Context)) {
	f.shipping.Store(true)
	defer close(f.queue.ended)
	for ctx.Err() == nil {
		first, changed := f.queue.first()
		if first == nil {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		wait, cancel := context.WithTimeout(ctx, FactTimeout)
		rev, err := f.appendToLog(wait, first.event)
		cancel()
		if errors.Is(err, ErrNoAnswer) {
			f.queue.setErr(err)
			timing.Sleep(ctx, shipRetry)
			continue
		}
		empty := f.queue.remove(first)
		first.done <- result{rev, err}
		undo := err != nil && first.needsLog == nil
		if undo {
			refused(ctx, first.event, err)
		}
		if empty || undo {
			settled(ctx)
		}
	}
}

func (q *queue) empty() bool {
	first, _ := q.first()
	return first == nil
}

// first returns the oldest waiting fact, or nil and a channel that is closed when there is one.
func (q *queue) first() (*queuedFact, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.facts) == 0 {
		return nil, q.changed
	}
	return q.facts[0], q.changed
}

// add appends a fact to the queue. It returns the fact if the caller has to wait for the log.
func (q *queue) add(view fsm.View, e *eventpb.Event) (late *queuedFact, err error) {
	b, err := log.Marshal(e)
	if err != nil {
		return nil, err
	}
	w := &queuedFact{event: e, bytes: b, since: time.Now(), done: make(chan result, 1)}
	q.writing.Lock()
	defer q.writing.Unlock()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.updateDraft(view)
	switch err := q.draft.Apply(b); {
	case errors.Is(err, fsm.ErrNeedsLog):
		w.needsLog, late = err, w
	case err != nil:
		return nil, fmt.Errorf("%s: %w", e.Stream, err)
	default:
		draft, base := q.draft, q.base
		q.draft = nil // nobody may act on the fact before it is durable
		q.mu.Unlock()
		_, err := q.journal.Append(b)
		q.mu.Lock()
		if err != nil {
			return nil, err
		}
		q.draft, q.base = draft, base
	}
	q.facts = append(q.facts, w)
	if len(q.facts) == 1 {
		q.signal()
	}
	return late, nil
}

// updateDraft computes the state with the waiting facts on top of a state of the log. A fact that cannot be
// applied is skipped: the log has it already, or will refuse it.
func (q *queue) updateDraft(view fsm.View) {
	if q.draft != nil && q.base == view.Revision() {
		return
	}
	q.draft, q.base = view.Draft(), view.Revision()
	for _, w := range q.facts {
		if w.needsLog == nil {
			_ = q.draft.Apply(w.bytes)
		}
	}
}

// wait waits for the result of a fact.
func (q *queue) wait(ctx context.Context, w *queuedFact) (log.Revision, error) {
	select {
	case r := <-w.done:
		return r.revision, r.err
	case <-q.ended:
		q.remove(w)
		return 0, fmt.Errorf("%s: %w; the agent stops", w.event.Stream, w.needsLog)
	case <-ctx.Done():
		q.mu.Lock()
		why := q.err
		q.mu.Unlock()
		q.remove(w)
		return 0, fmt.Errorf("%s: %w; try again when the log answers: %w", w.event.Stream, w.needsLog, cmp.Or(why, ctx.Err()))
	}
}

func (q *queue) setErr(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.err = err
}

// remove removes a fact, and returns whether the queue is now empty. Then it also empties the journal.
func (q *queue) remove(w *queuedFact) (empty bool) {
	q.writing.Lock()
	defer q.writing.Unlock()
	if !q.drop(w) {
		return false
	}
	q.journal.Shipped(q.journal.Last())
	if err := q.journal.Compact(func(uint64) bool { return false }); err != nil {
		q.logger.Warn("the journal of events that waited for the log could not be emptied", "error", err)
	}
	return true
}

// drop is remove without the journal.
func (q *queue) drop(w *queuedFact) (empty bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.facts, w)
	if i < 0 {
		return false
	}
	q.facts, q.draft = slices.Delete(q.facts, i, i+1), nil
	if len(q.facts) > 0 {
		return false
	}
	q.err = nil
	q.signal()
	return true
}

func (q *queue) signal() {
	close(q.changed)
	q.changed = make(chan struct{})
}
