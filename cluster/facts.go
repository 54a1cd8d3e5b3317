package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// FactTimeout is how long appending one fact may take. The append continues even if the request that
	// caused it ends, because the log must have what was done to the machine.
	FactTimeout = 30 * time.Second
	// queueAfter is how long a fact waits for the log before it goes to the node's queue.
	queueAfter = 100 * time.Millisecond
)

// Facts appends events that only this node can know: about its own address ranges and its endpoints. The node
// numbers them, and Apply ignores a number that it has seen. So the node sends one at a time. If two were
// sent at once, the later one could arrive first, and the earlier one would be ignored.
//
// While the log does not answer, facts wait in a queue. This node already acts on them, unless they need a
// number that only the log can give.
type Facts struct {
	FactsConfig

	mu       sync.Mutex  // held while a fact gets its number
	lastSeq  uint64      // the highest number in use
	reserved bool        // reserveNumbers has succeeded
	shipping atomic.Bool // Ship is running
	queue    *queue      // nil: each Append waits for the log
}

// FactsConfig says to which log a node appends its facts.
type FactsConfig struct {
	Log     log.Appender
	View    func() fsm.View
	Cluster string
	Node    string
	Server  string // Identity.ServerID; empty: the events do not name the machine
}

// NewFacts returns Facts without a queue. OpenFacts returns them with one.
func NewFacts(c FactsConfig) *Facts { return &Facts{FactsConfig: c} }

// Append appends a fact, on behalf of an actor, and returns the revision at which it was applied. It returns 0 if the
// fact is queued for the log, and this node already acts on it. The error says why the fact was refused.
func (f *Facts) Append(ctx context.Context, actor string, e *eventpb.Event) (log.Revision, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), FactTimeout)
	defer cancel()
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: actor}
	e.Origin = &eventpb.Origin{Cluster: f.Cluster, Node: f.Node, ServerId: f.Server}
	stream, err := log.StreamOf(e)
	if err != nil {
		return 0, err
	}
	e.Stream = stream
	if err := upgrade.Admit(f.View(), e); err != nil { // the previous release must also be able to read the journal
		return 0, fmt.Errorf("%s: %w", stream, err)
	}
	rev, late, err := f.appendOrEnqueue(ctx, e)
	if late == nil {
		return rev, err
	}
	return f.queue.wait(ctx, late)
}

// appendOrEnqueue appends a fact directly if no other fact is waiting. Otherwise, or if the log does not answer soon,
// it puts the fact into the queue. late is not nil if the caller has to wait for the log's answer.
func (f *Facts) appendOrEnqueue(ctx context.Context, e *eventpb.Event) (rev log.Revision, late *queuedFact, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.reserveNumbers(); err != nil {
		return 0, nil, err
	}
	f.assignSeq(e)
	if f.queue == nil {
		rev, err = f.appendToLog(ctx, e)
		return rev, nil, err
	}
	if f.queue.empty() {
		soon, cancel := context.WithTimeout(ctx, queueAfter)
		defer cancel()
		rev, err = f.appendToLog(soon, e)
		if !errors.Is(err, ErrNoAnswer) || errors.Is(err, log.ErrNoSpace) { // a journal would only fill the disk further
			return rev, nil, err
		}
	}
	view := f.View()
	if n, ok := view.Node(f.Node); ok && n.JournalSeq >= e.JournalSeq { // the log has it; the answer was late, or got lost
		rev, err = outcomeFromState(view, e)
		return rev, nil, err
	}
	late, err = f.queue.add(view, e)
	if first, _ := f.queue.first(); late == nil || late != first || f.shipping.Load() {
		return 0, late, err
	}
	f.queue.remove(late) // while the node starts, Ship does not run yet, so this call sends it itself
	rev, err = f.appendToLog(ctx, e)
	return rev, nil, err
}

// assignSeq gives the next number to a fact.
func (f *Facts) assignSeq(e *eventpb.Event) {
	if n, ok := f.View().Node(f.Node); ok {
		f.lastSeq = max(f.lastSeq, n.JournalSeq)
	}
	f.lastSeq++
	e.JournalSeq = f.lastSeq
}

// ErrNoAnswer is wrapped by errors after which the fact may still be recorded.
var ErrNoAnswer = errors.New("the log does not answer")

// appendToLog appends a fact to the log.
func (f *Facts) appendToLog(ctx context.Context, e *eventpb.Event) (log.Revision, error) {
	for {
		results, err := f.Log.Append(ctx, e)
		switch {
		case errors.Is(err, log.ErrInvalid), errors.Is(err, log.ErrTooLarge), errors.Is(err, log.ErrForbidden):
			return 0, fmt.Errorf("%s: %w", e.Stream, err)
		case err != nil:
			return 0, fmt.Errorf("%s: %w: %w", e.Stream, ErrNoAnswer, err)
		}
		switch r := results[0]; {
		case r.Outcome == log.OutcomeApplied:
			return r.Revision, nil
		case r.Outcome == log.OutcomeRepeat && f.queue != nil:
			// No other fact has this number, so the log already has this fact from an earlier attempt.
			view := f.View()
			if n, ok := view.Node(f.Node); ok && n.JournalSeq < e.JournalSeq {
				return 0, fmt.Errorf("%s: %w: the leader has the event, but this node does not have its result yet", e.Stream, ErrNoAnswer)
			}
			return outcomeFromState(view, e)
		case r.Outcome == log.OutcomeRepeat:
			// Another fact has this number: one that seemed lost was committed after all. So this one had no
			// effect, and gets the next number.
			f.assignSeq(e)
		default:
			return 0, fmt.Errorf("%s: %s", e.Stream, r.Reason)
		}
	}
}

// outcomeFromState returns the result of a fact whose answer got lost. For created endpoints it looks into the state.
// For other facts it does not matter whether they were refused, because nothing has to be undone.
func outcomeFromState(view fsm.View, e *eventpb.Event) (log.Revision, error) {
	c := e.GetEndpointCreated()
	if c == nil {
		return view.Revision(), nil
	}
	now, ok := view.Endpoint(fsm.EndpointRef{Namespace: c.Ref.GetNamespace(), Name: c.Ref.GetName()})
	if !ok || now.Node != c.Node || now.Incarnation != c.Incarnation || string(now.MAC[:]) != string(c.Mac) {
		return 0, fmt.Errorf("%s: was refused; the record with journal_seq %d in the log says why", e.Stream, e.JournalSeq)
	}
	return now.Revision, nil
}
