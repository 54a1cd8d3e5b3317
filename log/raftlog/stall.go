package raftlog

import (
	"context"
	"errors"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// ErrStalled says that the leader cannot commit, for example because the disks of most voters are full or hang. It is
// also a [log.ErrUncertain]: an entry that Raft already has is committed when the cause is gone.
var ErrStalled error = StalledError{}

// StalledError is [ErrStalled] with its cause.
type StalledError struct {
	Detail string // continues the sentence "nothing can be appended", so it begins with a colon or a comma
}

func (e StalledError) Error() string { return "nothing can be appended" + e.Detail }

// Is reports whether target is [ErrStalled].
func (StalledError) Is(target error) bool { return target == ErrStalled }

// Unwrap returns [log.ErrUncertain].
func (StalledError) Unwrap() error { return log.ErrUncertain }

const (
	// stallAfter is how long an entry may wait for a known reason. It is shorter than forwardTimeout, so that the reason
	// reaches other nodes.
	stallAfter = 7 * time.Second
	// unexplainedStallAfter is the same without a reason. The state may only be slow with the entry before.
	unexplainedStallAfter = time.Minute
	// stallEvery is how often the oldest entry is checked.
	stallEvery = 250 * time.Millisecond
)

// AnswerWhileStalled ends appends with [ErrStalled] while an entry is not committed, until ctx ends. Raft would let
// them wait for ever: a leader stays the leader as long as voters answer, even if they store nothing.
//
// others returns why too few other voters store entries, or nil.
func (l *Log) AnswerWhileStalled(ctx context.Context, others func() error) {
	for range timing.Ticks(ctx, stallEvery) {
		e := l.flight.oldest()
		if e == nil || time.Since(e.began) < stallAfter {
			continue
		}
		own, reason := l.CheckDisk(), others()
		if reason == nil {
			reason = own
		}
		if reason == nil && time.Since(e.began) > unexplainedStallAfter {
			reason = errors.New("the voters have not stored an event for a minute; see `varve cluster status`")
		}
		if reason != nil {
			l.answerStalled(e, reason.Error(), own)
		}
	}
}

// answerStalled answers the requests of an entry, and those that wait behind it. own is the error of this server's disk.
func (l *Log) answerStalled(e *entry, reason string, own error) {
	l.flight.mu.Lock() // the proposer waits for e, so it takes no request meanwhile
	defer l.flight.mu.Unlock()
	if len(l.flight.entries) == 0 || l.flight.entries[0] != e {
		return
	}
	answerAll(e.batch, nil, StalledError{", but this change may still take effect later: " + reason})
	e.batch = nil
	var refusal error = StalledError{": " + reason}
	if errors.Is(own, log.ErrNoSpace) {
		refusal = own
	}
	for batch := l.queue.nextBatch(); len(batch) > 0; batch = l.queue.nextBatch() {
		if l.hasSuccessor() { // it may lead by now
			batch = l.route(batch)
		}
		answerAll(batch, nil, refusal)
	}
}

// oldest returns the entry that has waited longest, or nil.
func (f *inflight) oldest() *entry {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.entries) == 0 {
		return nil
	}
	return f.entries[0]
}

// outage is the last call of [Config.Forward] that found no leader in time.
type outage struct {
	err   error
	ended time.Time
}

// answer gives the error to the requests that have waited for half of that call or longer, and returns the others. So
// a request does not wait once more for each one before it.
func (o outage) answer(batch []*request) []*request {
	for len(batch) > 0 && o.err != nil && o.ended.Sub(batch[0].queued) > forwardTimeout/2 {
		batch[0].answer <- answer{err: o.err}
		batch = batch[1:]
	}
	return batch
}
