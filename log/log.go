package log

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/log/eventpb"
)

// Revision is the number of an event in the log. The first is 1, without gaps; Apply
// assigns it. 0 means the empty log.
type Revision uint64

// Hash is a SHA-256 value: a leaf, or the chain value of a revision.
type Hash [32]byte

// Outcome says what Apply did with an event.
type Outcome uint8

// Outcomes. An applied event takes a revision. A rejected one takes a revision too, but
// only if it was appended alone, not in a group. Events with other outcomes take none.
const (
	OutcomeApplied  Outcome = 1 // the event changed the state
	OutcomeRejected Outcome = 2 // the event is recorded but changed nothing; Result.Reason says why
	OutcomeConflict Outcome = 3 // the stream was not at the expected revision
	OutcomeRepeat   Outcome = 4 // the same request was applied before; Result is that of the first time
	OutcomeAborted  Outcome = 5 // another event of the group was refused
	OutcomeExpired  Outcome = 6 // the session is too old to know whether the event was applied before
)

// Record is a committed event: its bytes as stored, and what Apply assigned to it.
type Record struct {
	Revision Revision
	// TimeNS is the effective time, nanoseconds since the Unix epoch. It goes back
	// only with the event time-set-back.
	TimeNS  int64
	Outcome Outcome // OutcomeApplied or OutcomeRejected
	Reason  string  // of a rejection
	// Event is the encoded eventpb.Event, as it was appended. Never encode it again: the
	// leaf is the SHA-256 of exactly these bytes.
	Event []byte
	// Chain is SHA-256(chain of Revision-1 || SHA-256(Event)).
	Chain Hash
}

// Result is the answer to the append of one event.
type Result struct {
	Outcome  Outcome
	Revision Revision // of the event; for a conflict the stream's actual revision
	// Head is the log's last revision right after this append was applied.
	Head   Revision
	Reason string
	// Rejection is the code of Reason, if Outcome is OutcomeRejected.
	Rejection Rejection
}

// Appender appends events. An append returns when a quorum has the event on disk and this
// node has applied it. The implementation sets Event.TimeUnixNs.
type Appender interface {
	// Append proposes events as one atomic group, in their order: either all are applied,
	// at consecutive revisions, or none is recorded. Each event gets its own Result. With
	// an error (ErrNotLeader, ErrNoSpace, the end of ctx ...) the group was probably not
	// committed. But after the end of ctx it may still be, and a retry with the same
	// request ids is safe.
	Append(ctx context.Context, events ...*eventpb.Event) ([]Result, error)
}

// AppendOne sets the event's stream and appends the event. If the event was not applied,
// the error says why.
func AppendOne(ctx context.Context, to Appender, e *eventpb.Event) (r Result, err error) {
	if e.Stream, err = StreamOf(e); err != nil {
		return r, err
	}
	results, err := to.Append(ctx, e)
	if err != nil {
		return r, err
	}
	if r = results[0]; r.Outcome != OutcomeApplied {
		return r, fmt.Errorf("%s: %s", e.Stream, r.Reason)
	}
	return r, nil
}

// Proposer proposes the next group before the previous one is durable. Groups get their
// revisions in the order in which they were proposed.
type Proposer interface {
	// Propose is Append, but does not wait for the answer. With an error, nothing was
	// proposed.
	Propose(ctx context.Context, events ...*eventpb.Event) (Pending, error)
}

// Pending is a group that was proposed and may not be committed yet.
type Pending interface {
	// Wait returns what Append would return. Call it only once.
	Wait(ctx context.Context) ([]Result, error)
	// Ready reports whether Wait will return at once.
	Ready() bool
}

// Reader reads committed records. The Event of a record that fn gets is valid only during
// the call.
type Reader interface {
	// Head is the last committed and applied revision, and its chain value.
	Head() (Revision, Hash)
	// First is the oldest revision still kept.
	First() Revision
	// Read calls fn for each record from first to last, both included, in order. It stops
	// at the first error of fn and returns it. The error is ErrCompacted if the log no
	// longer keeps first.
	Read(ctx context.Context, first, last Revision, fn func(Record) error) error
	// Subscribe calls fn for each record after the given revision: first for those that
	// exist, then for each new one when it is committed. It gives them in order, without
	// gaps or repetition, until ctx ends or fn returns an error. A slow fn only falls
	// behind; it misses nothing.
	Subscribe(ctx context.Context, after Revision, fn func(Record) error) error
}
