package flows

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/x/fanin"
)

// sendObserved sends one message of Observe.
type sendObserved = func(*varvev1.ObserveResponse) error

// allFlows is a call of Observe for all nodes.
type allFlows struct {
	GatherStream[*varvev1.ObserveResponse]
	service *FlowService
	filter  *varvev1.FlowFilter
	keep    flowFilter

	withTransfers bool // as in ObserveRequest
}

// observeAll sends the flows of all nodes.
func (s *FlowService) observeAll(ctx context.Context, req *varvev1.ObserveRequest, keep flowFilter, send sendObserved) error {
	now := s.Records.Now()
	from, errFrom := ParseTime("since", req.Since, now, 0)
	to, errTo := ParseTime("until", req.Until, now, 0)
	if err := cmp.Or(errFrom, errTo); err != nil {
		return err
	}
	if from > cmp.Or(to, math.MaxInt64) {
		return apierr.Invalid("since: is after until")
	}
	a := &allFlows{service: s, filter: req.Filter, keep: keep, withTransfers: req.WithTransfers}
	a.Period, a.Read = &varvev1.FlowPeriod{FromUnixNs: from, ToUnixNs: to}, a.readNode
	a.Last, a.Follow, a.Send = int(min(req.Last, math.MaxInt32)), req.Follow, send
	a.WithGaps = req.WithDoubts
	a.Span = func(r *varvev1.ObserveResponse) (int64, int64) {
		return cmp.Or(r.GetFlow().GetFirstUnixNs(), r.GetGap().GetFromUnixNs()), cmp.Or(r.GetFlow().GetLastUnixNs(), r.GetGap().GetToUnixNs())
	}
	a.SendCoverage = func(c *varvev1.Coverage) error {
		return send(&varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Coverage{Coverage: c}})
	}
	if fanout.AsksAll(ctx) && !s.Records.OfClusterArchive { // there, all nodes with flows are OtherNodes
		for node, leftNS := range s.AllNodes.Former(ctx, a.Period) {
			a.Ended = append(a.Ended, fanin.Source[*varvev1.ObserveResponse]{
				Name: node, EndNS: leftNS,
				Read: func(ctx context.Context, _ fanin.Part, send sendObserved) error {
					return a.readArchived(ctx, node, leftNS, send)
				},
			})
		}
	}
	if err := send(nil); err != nil {
		return err
	}
	if a.Last == 0 {
		a.findBeginnings(ctx)
	}
	return a.Run(ctx, s.AllNodes)
}

// listAtOnce is how many folders of former nodes are listed at the same time.
const listAtOnce = 64

// findBeginnings tells the merge when the flows of each former node begin. Then only nodes that ran together are in memory together.
func (a *allFlows) findBeginnings(ctx context.Context) {
	var listing errgroup.Group
	listing.SetLimit(listAtOnce)
	for i, source := range a.Ended {
		listing.Go(func() error {
			record, err := a.service.Records.Archived(ctx, source.Name, source.EndNS, a.Period)
			if err == nil {
				a.Ended[i].BeginNS = record.Coverage.RecordedFromUnixNs
			}
			return err
		})
	}
	_ = listing.Wait() // reading reports it
}

// readNode sends the flows of a member. The gaps of its past go into the coverage, and later ones to the client.
func (a *allFlows) readNode(ctx context.Context, other *fanout.Node, part fanin.Part, send sendObserved) error {
	s, node, isPast := a.service, a.service.Node, part == fanin.Part{}
	if other != nil {
		node = other.Name
	}
	req := &varvev1.ObserveRequest{Filter: a.filter, Since: states.Stamp(part.AfterNS + 1), Follow: part.Follow}
	if isPast {
		// With all_nodes, a node that is asked by another one adds its own coverage.
		req = &varvev1.ObserveRequest{
			Filter:   a.filter,
			Since:    stampIfSet(a.Period.FromUnixNs),
			Until:    stampIfSet(a.Period.ToUnixNs),
			Last:     uint64(a.Last),
			AllNodes: true,
		}
		a.Note(node, func(n *varvev1.NodeCoverage) { CopyCoverage(n, new(varvev1.NodeCoverage)) })
	}
	req.WithTransfers = a.withTransfers
	sent := false
	take := func(r *varvev1.ObserveResponse) error {
		switch gap := r.GetGap(); {
		case r.GetCoverage() != nil:
			for _, told := range r.GetCoverage().Nodes {
				if told.Node == node {
					a.Note(node, func(n *varvev1.NodeCoverage) { CopyCoverage(n, told) })
				}
			}
			return nil
		case gap != nil && isPast:
			a.Note(node, func(n *varvev1.NodeCoverage) { n.Gaps = append(n.Gaps, gap) })
			return nil
		case gap != nil:
			gap.Node = node
		case !a.keep.matchService(r.GetFlow()): // an agent of cbdaf750 ignores this filter
			return nil
		}
		sent = true
		return send(r)
	}
	switch {
	case other == nil && isPast:
		record, err := s.Records.OwnFinest(a.Period)
		if err != nil {
			return err
		}
		return a.readRecord(ctx, record, send)
	case other == nil:
		return s.observeOwn(ctx, req, a.keep, func(r *varvev1.ObserveResponse) error {
			if r == nil {
				return nil
			}
			return take(r)
		})
	}
	err := fanin.Relay(ctx, varvev1connect.NewFlowServiceClient(other.HTTP, other.URL).Observe, req, take)
	lacksPast := err != nil && isPast && !sent
	if lacksPast && !a.Follow && s.Records.ArchivedFlows != nil {
		_ = a.readArchived(ctx, node, s.Records.Now().UnixNano(), send) // the answer is incomplete anyway
	}
	return err
}

// readArchived sends what the archive has of a node until a time.
func (a *allFlows) readArchived(ctx context.Context, node string, untilNS int64, send sendObserved) error {
	record, err := a.service.Records.Archived(ctx, node, untilNS, a.Period)
	if errors.Is(err, ErrBeforePeriod) {
		return nil
	}
	if err != nil {
		return err
	}
	return a.readRecord(ctx, record, send)
}

// readRecord sends the flows of a record. For the newest ones it first reads only its end, which is usually enough.
func (a *allFlows) readRecord(ctx context.Context, r *NodeRecord, send sendObserved) error {
	onMap, err := a.service.Namer.Filter(ctx, a.filter.GetMap(), r.Node, r.FromNS, r.ToNS)
	if err != nil {
		return err
	}
	r.WithLateReplies()
	for _, span := range []time.Duration{time.Minute, time.Hour, 24 * time.Hour, math.MaxInt64} {
		from := r.FromNS
		if a.Last > 0 && int64(span) < r.ToNS-from {
			from = r.ToNS - int64(span)
		}
		out := flowSender{node: r.Node, view: a.service.Log.View, keep: a.keep, onMap: onMap, last: uint64(a.Last), send: send}
		out.withTransfers = a.withTransfers
		if err := r.Read(ctx, from, r.ToNS, out.flow, nil); err != nil {
			return err
		}
		if err := out.releaseAll(); err != nil {
			return err
		}
		if from == r.FromNS || len(out.kept) == a.Last {
			a.Note(r.Node, func(n *varvev1.NodeCoverage) { CopyCoverage(n, r.Coverage) })
			return out.flush()
		}
	}
	return nil
}

func stampIfSet(ns int64) string {
	if ns == 0 {
		return ""
	}
	return states.Stamp(ns)
}
