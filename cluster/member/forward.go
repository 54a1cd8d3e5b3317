package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// forwardTimeout is how long an append waits for a leader. An election takes less time.
const forwardTimeout = 10 * time.Second

// Forwarder sends events that were appended at this node to the leader. If an event has no number or request
// id of its own, it gets a number in a session of this node. So it can be sent twice, and is applied only
// once (ADR 16).
type Forwarder struct {
	peers   *Peers
	cluster string
	node    string

	mu   sync.Mutex
	free []*session // sessions that are not in use
}

// session is used by only one call at a time, so that its numbers have no gaps.
type session struct{ id, next uint64 }

// NewForwarder makes the Forwarder of a node.
func NewForwarder(peers *Peers, cluster, node string) *Forwarder {
	return &Forwarder{peers: peers, cluster: cluster, node: node}
}

// Forward implements raftlog.Forward.
func (f *Forwarder) Forward(ctx context.Context, each bool, events [][]byte) ([]log.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	numbered, own, s, err := f.number(ctx, events)
	if err != nil {
		return nil, err
	}
	results, lost, err := f.commit(ctx, each, numbered)
	if err != nil || s == nil {
		return results, err // drop the session, because it is unknown which of its numbers are used
	}
	own = slices.DeleteFunc(own, func(i int) bool { return results[i].Outcome != log.OutcomeExpired })
	switch {
	case len(own) == 0:
		f.mu.Lock()
		defer f.mu.Unlock()
		f.free = append(f.free, s)
		return results, nil
	case lost:
		return nil, fmt.Errorf("%w: its session has ended", log.ErrUncertain)
	case !each:
		return f.Forward(ctx, each, events)
	}
	for _, i := range own { // only these events have numbers in the session
		r, err := f.Forward(ctx, each, events[i:i+1])
		if err != nil {
			return nil, fmt.Errorf("%w: %w", log.ErrUncertain, err)
		}
		results[i] = r[0]
	}
	return results, nil
}

// number gives numbers in a session to all events that need one. own has the indexes of these events. s is
// nil if there are none.
func (f *Forwarder) number(ctx context.Context, events [][]byte) (out [][]byte, own []int, s *session, err error) {
	out = slices.Clone(events)
	for i, b := range events {
		e, err := log.Unmarshal(b)
		if err != nil {
			return nil, nil, nil, err
		}
		if e.JournalSeq != 0 || e.Session != 0 || e.RequestId != "" || e.GetSessionOpened() != nil {
			continue
		}
		if s == nil {
			if s, err = f.session(ctx); err != nil {
				return nil, nil, nil, err
			}
		}
		e.Session, e.SessionSeq = s.id, s.next
		s.next++
		if out[i], err = log.Marshal(e); err != nil {
			return nil, nil, nil, err
		}
		own = append(own, i)
	}
	return out, own, s, nil
}

// session returns an unused session, or opens a new one.
func (f *Forwarder) session(ctx context.Context) (*session, error) {
	f.mu.Lock()
	if n := len(f.free); n > 0 {
		s := f.free[n-1]
		f.free = f.free[:n-1]
		f.mu.Unlock()
		return s, nil
	}
	f.mu.Unlock()
	e := &eventpb.Event{
		Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "agent:" + f.node},
		Origin:  &eventpb.Origin{Cluster: f.cluster, Node: f.node},
		Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "forwarded"}},
	}
	var err error
	if e.Stream, err = log.StreamOf(e); err != nil {
		return nil, err
	}
	b, err := log.Marshal(e)
	if err != nil {
		return nil, err
	}
	results, _, err := f.commit(ctx, false, [][]byte{b})
	if err != nil {
		return nil, err
	}
	if results[0].Outcome != log.OutcomeApplied {
		return nil, fmt.Errorf("session of node %s: %s", f.node, results[0].Reason)
	}
	return &session{uint64(results[0].Revision), 1}, nil
}

// commit sends events until the leader answers. Events with a number can safely be sent again. An event
// without one, such as one that opens a session, may be recorded twice, which does no harm.
func (f *Forwarder) commit(ctx context.Context, each bool, events [][]byte) (results []log.Result, lost bool, err error) {
	request := &varvev1.CommitRequest{Events: events, Each: each}
	lost, err = f.peers.askLeader(ctx, func(id string) error {
		r, err := f.peers.service(id).Commit(ctx, connect.NewRequest(request))
		// Older versions return this code for events that they cannot read.
		for sent := events; connect.IsWireError(err) && connect.CodeOf(err) == connect.CodeInternal; {
			trimmed, changed, terr := trimForOldLeader(sent)
			if terr != nil || !changed {
				break
			}
			sent = trimmed
			r, err = f.peers.service(id).Commit(ctx, connect.NewRequest(&varvev1.CommitRequest{Events: sent, Each: each}))
		}
		if err != nil {
			return err
		}
		if len(r.Msg.Results) != len(events) {
			return fmt.Errorf("the leader answered %d of %d events", len(r.Msg.Results), len(events))
		}
		results = make([]log.Result, len(events))
		for i, x := range r.Msg.Results {
			results[i] = log.Result{
				Outcome: log.Outcome(x.Outcome), Revision: log.Revision(x.Revision), Head: log.Revision(r.Msg.Head),
				Reason: x.Reason, Rejection: log.Rejection(x.Rejection),
			}
		}
		return nil
	})
	if err == nil && lost {
		err = restoreFirstOutcomes(events, results)
	}
	return results, lost, err
}

// Newest asks the leader for the newest revision. The leader first proves that it still is the leader, so the log up
// to there has every event that any node has acknowledged before the call.
func (p *Peers) Newest(ctx context.Context) (head log.Revision, err error) {
	_, err = p.askLeader(ctx, func(id string) error {
		r, err := p.service(id).Commit(ctx, connect.NewRequest(new(varvev1.CommitRequest)))
		if err == nil {
			head = log.Revision(r.Msg.Head)
		}
		if connect.CodeOf(err) == connect.CodeInvalidArgument { // a worker of an older release misses the events
			return NotLeader("", "")
		}
		return err
	})
	if none, ok := errors.AsType[noLeaderError](err); ok { // a lost answer leaves nothing uncertain here
		err = fmt.Errorf("%w: %w", log.ErrNotLeader, none)
	}
	return head, err
}

// restoreFirstOutcomes changes the results of repeated events to those of the first attempt. It does so only for events with a
// session. The senders of other events handle repeats themselves.
func restoreFirstOutcomes(events [][]byte, results []log.Result) error {
	for i := range results {
		r := &results[i]
		if r.Outcome != log.OutcomeRepeat {
			continue
		}
		e, err := log.Unmarshal(events[i])
		if err != nil {
			return err
		}
		if e.Session == 0 {
			continue
		}
		if r.Outcome = log.OutcomeApplied; r.Reason != "" {
			r.Outcome = log.OutcomeRejected
		}
	}
	return nil
}
