package api

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// Errors of [Follow], for errors.Is. Another call with the same Position fails in the same way.
var (
	// ErrGap says that retention has deleted records after the Position.
	ErrGap = errors.New("the records after the position were deleted")
	// ErrNewEpoch says that the cluster continues from an older log, such as a backup, which lacks records up to the Position.
	ErrNewEpoch = errors.New("a new epoch lacks records that were read")
	// ErrOtherLog says that the servers' log does not continue the Position for another reason: it belongs to another
	// cluster or to an older epoch, or its hash chain is broken.
	ErrOtherLog = errors.New("the log does not continue the position")
)

// Position is a place in a cluster's log. The zero value is before the oldest record that a node has.
type Position struct {
	Revision uint64 `json:"revision"`
	Chain    []byte `json:"chain"` // the chain value at Revision
	Epoch    uint64 `json:"epoch"` // the newest that the reader has seen
}

// FollowOptions has the settings of [Follow]. All are optional. An error of a function ends Follow.
type FollowOptions struct {
	From   Position // the last that Save has got
	Filter *varvev1.Filter
	// Save gets the position after each record that was handled, and when it moves past records that Filter leaves out.
	Save func(Position) error
	// OnConnect gets each server, and the name of its node, before Follow subscribes there.
	OnConnect func(server *Client, node string)
	// OnRetry gets each failure after which Follow tries again, such as a node that has stopped or lost its leader.
	OnRetry func(error) error
}

const (
	// followSilence is how long a server may take to answer, or to send its next mark. The status of a sick node takes 6 s.
	followSilence = 10 * time.Second
	// minFollowPause and maxFollowPause bound the pause between two attempts.
	minFollowPause, maxFollowPause = 50 * time.Millisecond, 2 * time.Second
	// gapPatience is how long Follow waits for silent servers, if all others have deleted the next records.
	gapPatience = time.Minute
)

// Follow calls fn for each record after a position, in order and once, and then for each new one. The servers are nodes
// of one cluster. Follow reads from the one with the newest log, and continues at another if that one fails, is cut off
// or falls behind. It never returns to an older epoch. A new epoch that has all records up to the position is no error.
// A client with several servers stands for all of them.
//
// Follow checks the hash chain. With a filter it can check only records that directly follow the position; the server
// compares the position at each connection. For events that are newer than this package, it trusts Record.Leaf.
//
// It calls all functions from the caller's goroutine. It never returns nil. The error is that of ctx or of a function,
// [ErrGap], [ErrNewEpoch], [ErrOtherLog], or a server's refusal of the credentials or the filter. Follow uses no
// agent that is older than the last release. If all are, the error has an [*OldAgentError].
func Follow(ctx context.Context, servers []*Client, o FollowOptions, fn func(*varvev1.Record) error) error {
	if len(servers) == 0 {
		return errors.New("follow: no servers; give at least one")
	}
	ctx = context.WithValue(ctx, guardKey{}, true)
	f := &follower{FollowOptions: o, at: o.From, fn: fn}
	for _, c := range servers {
		if c.servers == nil {
			f.servers = append(f.servers, c)
		} else {
			f.servers = append(f.servers, c.servers.single...)
		}
	}
	backoff := timing.Backoff{First: minFollowPause, Max: maxFollowPause}
	for {
		began := time.Now()
		err := f.attempt(ctx)
		if end, ok := errors.AsType[finalError](err); ok {
			return end.error
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		code := connect.CodeOf(err)
		if code == connect.CodePermissionDenied || code == connect.CodeUnauthenticated || code == connect.CodeInvalidArgument {
			return err
		}
		if o.OnRetry != nil {
			if err := o.OnRetry(err); err != nil {
				return err
			}
		}
		if time.Since(began) > followSilence {
			backoff.Reset()
		}
		if !backoff.Sleep(ctx) {
			return ctx.Err()
		}
	}
}

// finalError has an error that ends Follow.
type finalError struct{ error }

// positionError has the message of its cause, and is also one of the errors of Follow.
type positionError struct{ kind, cause error }

func (e positionError) Error() string        { return e.cause.Error() }
func (e positionError) Unwrap() error        { return e.cause }
func (e positionError) Is(target error) bool { return target == e.kind }

func cannotContinue(kind, cause error) error { return finalError{positionError{kind, cause}} }

// follower is one call of Follow.
type follower struct {
	FollowOptions
	fn      func(*varvev1.Record) error
	at      Position
	servers []*Client // the one that was used last is at the end

	// lacking has the servers that have deleted the records after the position. gap is the error of the first, at gapSince.
	lacking  []*Client
	gap      error
	gapSince time.Time

	event []byte // a buffer
}

// attempt reads from the best server until something fails.
func (f *follower) attempt(ctx context.Context) error {
	from, err := f.choose(ctx)
	if err != nil {
		return err
	}
	shown := from.client.transport.certificate()
	f.servers = append(slices.DeleteFunc(f.servers, func(c *Client) bool { return c == from.client }), from.client)
	if f.OnConnect != nil {
		f.OnConnect(from.client, from.name)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var comparing sync.WaitGroup
	comparing.Go(func() { cancel(from.awaitBetter(ctx, f.servers)) })
	err = f.read(ctx, from, cancel)
	cause := context.Cause(ctx)
	cancel(nil)
	comparing.Wait()

	if errors.As(err, new(finalError)) {
		return err
	}
	switch code := connect.CodeOf(err); {
	case code == connect.CodeUnauthenticated && !shown.Equal(from.client.transport.certificate()):
		return errors.New("the previous certificate has ended; the next connection uses the new one")
	case code == connect.CodeFailedPrecondition && from.epoch > f.at.Epoch:
		return cannotContinue(ErrNewEpoch, err)
	case code == connect.CodeFailedPrecondition:
		return cannotContinue(ErrOtherLog, err)
	case code == connect.CodeOutOfRange:
		f.lacking = append(f.lacking, from.client)
		if f.gap == nil {
			f.gap, f.gapSince = err, time.Now()
		}
		if len(f.lacking) == len(f.servers) {
			return cannotContinue(ErrGap, err)
		}
	case cause != nil:
		from.client.transport.closeIdle() // its connection may be dead
		return cause
	}
	return err
}

// choose returns the server with the newest log, of those that may have the next record.
func (f *follower) choose(ctx context.Context) (best followedNode, _ error) {
	nodes, silent := askNodes(ctx, f.servers, lateAnswer)
	if len(nodes) == 0 {
		return best, silent
	}
	slices.SortStableFunc(nodes, func(a, b followedNode) int { return cmp.Or(cmp.Compare(b.epoch, a.epoch), cmp.Compare(b.head, a.head)) })
	newest := nodes[0]
	if newest.epoch < f.at.Epoch {
		err := fmt.Errorf("node %s is in epoch %d, and the cluster has gone on to epoch %d; follow another node",
			newest.name, newest.epoch, f.at.Epoch)
		if silent == nil && newest.staysInItsEpoch(ctx, f.at) {
			return best, cannotContinue(ErrOtherLog, err)
		}
		return best, err
	}
	i := slices.IndexFunc(nodes, func(n followedNode) bool { return n.epoch == newest.epoch && !slices.Contains(f.lacking, n.client) })
	switch {
	case i < 0 && (silent == nil || time.Since(f.gapSince) > gapPatience):
		return best, cannotContinue(ErrGap, f.gap)
	case i < 0:
		return best, f.gap
	}
	return nodes[i], nil
}

// read handles the messages of one subscription. It calls cancel if the marks stop.
func (f *follower) read(ctx context.Context, from followedNode, cancel context.CancelCauseFunc) error {
	silence := time.AfterFunc(followSilence, func() {
		cancel(fmt.Errorf("node %s has been silent for %v", from.name, followSilence))
	})
	defer silence.Stop()
	req := connect.NewRequest(&varvev1.SubscribeRequest{After: f.at.Revision, AfterChain: f.at.Chain, Filter: f.Filter, Marks: true})
	stream, err := from.client.Log.Subscribe(ctx, req)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	for ctx.Err() == nil && stream.Receive() {
		silence.Stop() // fn may take any time
		if err := f.handle(from, stream.Msg()); err != nil {
			return err
		}
		silence.Reset(followSilence)
	}
	return cmp.Or(stream.Err(), ctx.Err(), fmt.Errorf("node %s has ended the stream", from.name))
}

// handle checks a record or a mark, and moves the position there.
func (f *follower) handle(from followedNode, r *varvev1.Record) error {
	next := Position{Revision: r.Revision, Chain: r.Chain, Epoch: max(f.at.Epoch, from.epoch)}
	if r.Mark != nil && r.Mark.Epoch != next.Epoch {
		return fmt.Errorf("node %s is now in epoch %d", from.name, r.Mark.Epoch)
	}
	if err := f.check(r); err != nil {
		return cannotContinue(ErrOtherLog, fmt.Errorf("node %s: revision %d: %w", from.name, r.Revision, err))
	}
	if next.Revision > f.at.Revision {
		f.lacking, f.gap = nil, nil
	}
	if r.Mark == nil {
		if err := f.fn(r); err != nil {
			return finalError{err}
		}
	} else if next.Revision == f.at.Revision && next.Epoch == f.at.Epoch && len(f.at.Chain) > 0 {
		return nil
	}
	f.at = next
	if f.Save != nil {
		if err := f.Save(next); err != nil {
			return finalError{err}
		}
	}
	return nil
}

// check returns an error unless a record or a mark continues the position.
func (f *follower) check(r *varvev1.Record) error {
	due := f.at.Revision
	if r.Mark == nil {
		due++
	}
	filtered := len(f.Filter.GetKinds())+len(f.Filter.GetStreamPrefixes())+len(f.Filter.GetActors()) > 0
	anywhere := f.at.Revision == 0 && len(f.at.Chain) == 0
	maySkip := filtered || anywhere
	if r.Revision < due || (r.Revision > due && !maySkip) {
		return fmt.Errorf("is out of order after revision %d", f.at.Revision)
	}
	var chain log.Hash
	copy(chain[:], f.at.Chain)
	if r.Mark == nil {
		leaf, err := f.leaf(r)
		if err != nil {
			return err
		}
		chain = log.Next(chain, leaf)
	}
	if known := len(f.at.Chain) > 0 || f.at.Revision == 0; known && r.Revision == due && !bytes.Equal(chain[:], r.Chain) {
		return fmt.Errorf("has the chain value %x, but the records before it give %s", r.Chain, chain)
	}
	return nil
}

// leaf returns the hash of a record's event.
func (f *follower) leaf(r *varvev1.Record) (leaf log.Hash, err error) {
	copy(leaf[:], r.Leaf)
	switch f.event, err = log.AppendEvent(f.event[:0], r.Event); {
	case errors.Is(err, log.ErrUpgradeNeeded):
		return leaf, nil
	case err == nil && log.Leaf(f.event) != leaf:
		return leaf, errors.New("its event differs from the one that the hash chain covers")
	}
	return leaf, err
}
