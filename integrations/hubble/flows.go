package hubble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/integrations/hubble/flow"
	"github.com/varve-net/varve/integrations/hubble/observer"
	"github.com/varve-net/varve/integrations/hubble/relay"
	"github.com/varve-net/varve/internal/timing"
)

// maxNumber is the largest number of last flows that a client can request, since they are kept in memory.
const maxNumber = 1_000_000

type send func(*observer.GetFlowsResponse) error

// GetFlows implements observer.Observer. Without follow, it sends the flows of all nodes ordered by time.
func (s *Service) GetFlows(ctx context.Context, req *connect.Request[observer.GetFlowsRequest], stream *connect.ServerStream[observer.GetFlowsResponse]) error {
	r := req.Msg
	if r.Number > maxNumber {
		return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("number: %d; the most is %d; give since and until instead", r.Number, maxNumber))
	}
	keep, err := newFilters(r.Whitelist, r.Blacklist)
	if err != nil {
		return err
	}
	if r.Follow {
		if err := stream.Send(nil); err != nil { // sends the headers at once, so that the client knows that the call works, even if there are no flows for a long time
			return err
		}
		return s.follow(ctx, r, keep, stream.Send)
	}
	own := &source{run: func(ctx context.Context, out send) error { return s.sendLocal(ctx, r, keep, out) }}
	sources := []*source{own}
	for _, o := range s.RemoteNodes(ctx) {
		sources = append(sources, &source{run: s.remoteSource(o, r)})
	}
	out := stream.Send
	var last []*observer.GetFlowsResponse
	if r.Number > 0 && len(sources) > 1 {
		out = func(m *observer.GetFlowsResponse) error {
			if m.GetFlow() == nil {
				return stream.Send(m)
			}
			last = append(last, m)
			return nil
		}
	}
	if err := mergeByTime(ctx, sources, out); err != nil {
		return err
	}
	if n := int(min(r.Number, uint64(len(last)))); r.First {
		last = last[:n]
	} else {
		last = last[len(last)-n:]
	}
	for _, m := range last {
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return nil
}

// retryAfter is how long to wait before connecting again to a node whose stream has ended.
const retryAfter = time.Second

// remoteSource returns a function that sends the flows of another node. If that node fails, the client gets a
// message, and the flows of others continue. With follow, it connects again later.
func (s *Service) remoteSource(o RemoteNode, r *observer.GetFlowsRequest) func(context.Context, send) error {
	return func(ctx context.Context, out send) error {
		lost := false
		for {
			last := time.Now()
			err := relayFlows(ctx, o, r, func(m *observer.GetFlowsResponse) error {
				if lost {
					lost = false
					if err := out(s.nodeStatus(o, relay.NodeState_NODE_CONNECTED, "")); err != nil {
						return err
					}
				}
				last = m.Time.AsTime()
				return out(m)
			})
			if ctx.Err() != nil || err == nil && !r.Follow {
				return nil
			}
			if !lost {
				lost = true
				if err := out(s.nodeStatus(o, relay.NodeState_NODE_ERROR, fmt.Sprint(cmp.Or(err, errEnded)))); err != nil {
					return err
				}
				r = &observer.GetFlowsRequest{Follow: r.Follow, Since: timestamppb.New(last.Add(1)), Until: r.Until, Whitelist: r.Whitelist, Blacklist: r.Blacklist}
			}
			if !r.Follow {
				return nil
			}
			if !timing.Sleep(ctx, retryAfter) {
				return nil
			}
		}
	}
}

var errEnded = errors.New("the agent has stopped")

// relayFlows passes on the answers of another node until they end.
func relayFlows(ctx context.Context, o RemoteNode, r *observer.GetFlowsRequest, out send) error {
	stream, err := o.Client.GetFlows(ctx, connect.NewRequest(r))
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	for stream.Receive() {
		if err := out(stream.Msg()); err != nil {
			return err
		}
	}
	return stream.Err()
}

func (s *Service) nodeStatus(o RemoteNode, state relay.NodeState, message string) *observer.GetFlowsResponse {
	name := s.Cluster + "/" + o.Name
	return &observer.GetFlowsResponse{NodeName: name, Time: timestamppb.Now(), ResponseTypes: &observer.GetFlowsResponse_NodeStatus{
		NodeStatus: &relay.NodeStatusEvent{StateChange: state, NodeNames: []string{name}, Message: message},
	}}
}

// sendLocal sends the flows that this node has recorded.
func (s *Service) sendLocal(ctx context.Context, r *observer.GetFlowsRequest, keep filters, out send) error {
	now := s.Flows.Now().UnixNano()
	from, to := int64(math.MinInt64), now
	if r.Since != nil {
		from = r.Since.AsTime().UnixNano()
	}
	if r.Until != nil {
		to = min(now, r.Until.AsTime().UnixNano())
	}
	t := newConverter(s)
	var wanted []*flow.EventTypeFilter
	for _, f := range r.Whitelist {
		wanted = append(wanted, f.EventType...)
	}
	tell := func(f *flows.Flow) error {
		event := eventTypes(f)[0]
		if len(wanted) > 0 {
			if chosen := chosenEvent(wanted, f); chosen != nil {
				event = chosen
			}
		}
		m := t.flow(f, event)
		return out(&observer.GetFlowsResponse{NodeName: m.NodeName, Time: m.Time, ResponseTypes: &observer.GetFlowsResponse_Flow{Flow: m}})
	}
	left := r.Number
	sift := func(f *flows.Flow) error {
		if !keep.match(t, f) {
			return nil
		}
		if err := tell(f); err != nil {
			return err
		}
		if left--; left == 0 {
			return errEnough
		}
		return nil
	}
	gap := func(g flows.Gap) error { return s.sendLost(g, out) }
	switch {
	case r.Number > 0 && !r.First:
		last, err := s.last(ctx, int(r.Number), from, to, func(f *flows.Flow) bool { return keep.match(t, f) })
		if err != nil {
			return err
		}
		for i := range last {
			if err := tell(&last[i]); err != nil {
				return err
			}
		}
	case !r.Follow || r.Since != nil:
		if err := s.Flows.Read(ctx, from, to, sift, gap); err != nil && err != errEnough { //nolint:errorlint // Read returns this error unchanged
			return err
		}
	}
	if !r.Follow {
		return nil
	}
	left = 0
	return s.Flows.Follow(ctx, now+1, func(f *flows.Flow) error { t.refresh(); return sift(f) }, gap, func() error { return nil })
}

// errEnough stops reading when enough flows were found.
var errEnough = fmt.Errorf("enough")

// last returns the newest n flows that match. It first searches only the newest part of the record, which is
// usually enough.
func (s *Service) last(ctx context.Context, n int, from, to int64, match func(*flows.Flow) bool) ([]flows.Flow, error) {
	begin := max(from, s.Flows.Stats().FromNS)
	for _, span := range []time.Duration{time.Minute, 15 * time.Minute, 4 * time.Hour, 48 * time.Hour, math.MaxInt64} {
		since := begin
		if int64(span) < to-begin {
			since = to - int64(span)
		}
		var found []flows.Flow
		err := s.Flows.Read(ctx, since, to, func(f *flows.Flow) error {
			if match(f) {
				if found = append(found, *f); len(found) >= 2*n {
					found = slices.Delete(found, 0, n)
				}
			}
			return nil
		}, nil)
		if err != nil {
			return nil, err
		}
		if len(found) >= n || since == begin {
			return found[max(0, len(found)-n):], nil
		}
	}
	return nil, nil
}

// sendLost reports missing events to the client. It does not report times without an agent, since Hubble has no
// message for that.
func (s *Service) sendLost(g flows.Gap, out send) error {
	if g.Lost+g.Overflowed == 0 {
		return nil
	}
	source := flow.LostEventSource_PERF_EVENT_RING_BUFFER
	if g.Lost == 0 {
		source = flow.LostEventSource_OBSERVER_EVENTS_QUEUE
	}
	first, last := timestamppb.New(time.Unix(0, g.FromNS)), timestamppb.New(time.Unix(0, g.ToNS))
	return out(&observer.GetFlowsResponse{NodeName: s.Cluster + "/" + s.Node, Time: first, ResponseTypes: &observer.GetFlowsResponse_LostEvents{
		LostEvents: &flow.LostEvent{Source: source, NumEventsLost: g.Lost + g.Overflowed, First: first, Last: last},
	}})
}

// source is a node that sends its flows ordered by time.
type source struct {
	run  func(context.Context, send) error
	out  chan *observer.GetFlowsResponse
	next *observer.GetFlowsResponse // next flow; nil when the node has no more
	err  error
}

// follow sends new flows of all nodes when they arrive. It also connects to nodes that join later, and
// disconnects from those that leave.
func (s *Service) follow(ctx context.Context, r *observer.GetFlowsRequest, keep filters, out send) error {
	var mu sync.Mutex
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	start := func(ctx context.Context, run func(context.Context, send) error) {
		running.Go(func() {
			err := run(ctx, func(m *observer.GetFlowsResponse) error {
				mu.Lock()
				defer mu.Unlock()
				return out(m)
			})
			if err != nil && ctx.Err() == nil {
				stop(err)
			}
		})
	}
	start(ctx, func(ctx context.Context, out send) error { return s.sendLocal(ctx, r, keep, out) })
	later := &observer.GetFlowsRequest{Follow: true, Since: timestamppb.Now(), Until: r.Until, Whitelist: r.Whitelist, Blacklist: r.Blacklist}
	followed := map[string]context.CancelFunc{}
	for t := time.NewTicker(retryAfter); ; r = later {
		others := s.RemoteNodes(ctx)
		for name, leave := range followed {
			if !slices.ContainsFunc(others, func(o RemoteNode) bool { return o.Name == name }) {
				leave()
				delete(followed, name)
			}
		}
		for _, o := range others {
			if followed[o.Name] == nil {
				one, leave := context.WithCancel(ctx)
				followed[o.Name] = leave
				start(one, s.remoteSource(o, r))
			}
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// mergeByTime merges the flows of all sources, the oldest first.
func mergeByTime(ctx context.Context, sources []*source, out send) error {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for _, s := range sources {
		s.out = make(chan *observer.GetFlowsResponse, 64)
		running.Go(func() {
			defer close(s.out)
			s.err = s.run(ctx, func(m *observer.GetFlowsResponse) error {
				select {
				case s.out <- m:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
		})
	}
	for _, s := range sources {
		s.next = <-s.out
	}
	for {
		var oldest *source
		for _, s := range sources {
			if s.next != nil && (oldest == nil || s.next.Time.AsTime().Before(oldest.next.Time.AsTime())) {
				oldest = s
			}
		}
		if oldest == nil {
			break
		}
		if err := out(oldest.next); err != nil {
			return err
		}
		oldest.next = <-oldest.out
	}
	return sources[0].err // other nodes report their errors as messages
}
