package hubble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/relay"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/fanin"
)

// maxNumber is the largest number of last flows that a client can request, since they are kept in memory.
const maxNumber = 1_000_000

type send = func(*observer.GetFlowsResponse) error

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
	}
	if s.CalledByNode != nil && s.CalledByNode(ctx) {
		return s.sendLocal(ctx, r, keep, stream.Send)
	}
	return s.merge(ctx, r, keep, stream.Send).Run(ctx)
}

// merge describes the stream with the flows of all nodes. If another node fails, the client gets a message, and the
// flows of the others continue.
func (s *Service) merge(ctx context.Context, r *observer.GetFlowsRequest, keep filters, out send) *fanin.Merge[*observer.GetFlowsResponse] {
	began := time.Now().UnixNano()
	request := func(part fanin.Part) *observer.GetFlowsRequest {
		q := proto.CloneOf(r)
		if q.Follow = part.Follow; part.AfterNS != 0 || r.Follow && r.Number == 0 && r.Since == nil {
			q.Number, q.First, q.Since = 0, false, timestamppb.New(time.Unix(0, cmp.Or(part.AfterNS, began)+1))
		}
		return q
	}
	type source = fanin.Source[*observer.GetFlowsResponse]
	m := &fanin.Merge[*observer.GetFlowsResponse]{Follow: r.Follow, Send: out}
	m.Sources = func() []source {
		all := []source{{Name: s.Node, Read: func(ctx context.Context, part fanin.Part, out send) error {
			return s.sendLocal(ctx, request(part), keep, out)
		}}}
		for _, o := range s.RemoteNodes(ctx) {
			all = append(all, source{Name: o.Name, Read: func(ctx context.Context, part fanin.Part, out send) error {
				return fanin.Relay(ctx, o.Client.GetFlows, request(part), out)
			}})
		}
		return all
	}
	m.Span = func(m *observer.GetFlowsResponse) (int64, int64) { ns := m.Time.AsTime().UnixNano(); return ns, ns }
	m.State = func(node string, err error) error {
		switch {
		case node == s.Node:
			return err
		case errors.Is(err, fanin.ErrLeft):
			return out(s.nodeStatus(node, relay.NodeState_NODE_GONE, ""))
		case err != nil:
			return out(s.nodeStatus(node, relay.NodeState_NODE_ERROR, err.Error()))
		}
		return out(s.nodeStatus(node, relay.NodeState_NODE_CONNECTED, ""))
	}
	m.Live = func() error { m.Send = out; return nil }
	if left := r.Number; left > 0 && r.First {
		m.Send = func(response *observer.GetFlowsResponse) error {
			if left == 0 {
				return nil
			}
			if response.GetFlow() != nil {
				left--
			}
			return out(response)
		}
	} else {
		m.Last = int(r.Number)
	}
	return m
}

func (s *Service) nodeStatus(node string, state relay.NodeState, message string) *observer.GetFlowsResponse {
	name := s.Cluster + "/" + node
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
	t, err := newConverter(ctx, s, from)
	if err != nil {
		return err
	}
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
	live := func(f *flows.Flow) error {
		if err := t.refresh(); err != nil {
			return err
		}
		return sift(f)
	}
	return s.Flows.Follow(ctx, now+1, live, gap, func() error { return nil })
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
