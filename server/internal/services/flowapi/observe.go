// Package flowapi implements FlowService, which reads flows and the proxies' logs. It also sets up the service for Hubble's clients.
package flowapi

import (
	"context"
	"math"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/server/internal/apierr"
	"github.com/varve-net/varve/server/internal/convert"
	"github.com/varve-net/varve/server/internal/dnsproxy"
	"github.com/varve-net/varve/server/internal/exportfile"
	"github.com/varve-net/varve/server/internal/fanout"
	"github.com/varve-net/varve/server/internal/flownames"
	"github.com/varve-net/varve/server/internal/flowrecord"
	"github.com/varve-net/varve/server/internal/gather"
	"github.com/varve-net/varve/server/internal/requestlog"
)

// Log is the part of server.Log that this package calls.
type Log interface {
	View() fsm.View
	Head() (log.Revision, log.Hash)
	First() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
	Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error
}

// Service implements FlowService.
type Service struct {
	Cluster    string
	Node       string
	Version    string
	Started    time.Time
	Archive    bool // the server answers from an archive
	Log        Log
	Flows      *flows.Store // nil: flows are not recorded
	OtherNodes fanout.Nodes
	Records    *flowrecord.Records
	AllNodes   *gather.Nodes
	Namer      *flownames.Namer
	Proxy      *dnsproxy.Client
	Requests   *requestlog.Reader
}

// Observe implements FlowService.
func (s *Service) Observe(ctx context.Context, req *connect.Request[varvev1.ObserveRequest], stream *connect.ServerStream[varvev1.ObserveResponse]) error {
	s.AllNodes.NameNode(stream.ResponseHeader())
	keep, err := newFlowFilter(req.Msg.Filter)
	if err != nil {
		return err
	}
	if req.Msg.Follow && req.Msg.Until != "" {
		return apierr.Invalid("until: cannot be given with follow, which has no end")
	}
	if req.Msg.Follow && s.Archive {
		return apierr.FailedPrecondition("follow: this is an archive, to which nothing is added; ask an agent, without --log")
	}
	if req.Msg.AllNodes {
		return s.observeAll(ctx, req.Msg, keep, stream.Send)
	}
	return s.observeOwn(ctx, req.Msg, keep, stream.Send)
}

// observeOwn sends this node's flows. It first sends nil, for the header.
func (s *Service) observeOwn(ctx context.Context, req *varvev1.ObserveRequest, keep flowFilter, send sendObserved) error {
	from, to, err := s.Records.Span(req.Since, req.Until, math.MaxInt64)
	if err != nil {
		return err
	}
	if err := send(nil); err != nil {
		return err
	}
	out := flowSender{node: s.Node, view: s.Log.View, keep: keep, last: req.Last, send: send}
	if out.onMap, err = s.Namer.Filter(ctx, req.Filter.GetMap(), s.Node, from, to); err != nil {
		return apierr.FromPast(ctx, err)
	}
	if req.Follow {
		return apierr.FromStream(s.Flows.Follow(ctx, from, out.flow, out.gap, out.flush))
	}
	if err = s.Flows.Read(ctx, from, min(to, s.Flows.Now().UnixNano()), out.flow, out.gap); err == nil {
		err = out.flush()
	}
	return apierr.FromStream(err)
}

// Export implements FlowService.
func (s *Service) Export(ctx context.Context, req *connect.Request[varvev1.ExportFlowsRequest], stream *connect.ServerStream[varvev1.ExportChunk]) error {
	from, to, err := s.Records.Span(req.Msg.Since, req.Msg.Until, 0)
	if err != nil {
		return err
	}
	out := &exportfile.Chunks{Send: func(b []byte) error { return stream.Send(&varvev1.ExportChunk{Data: b}) }}
	if err := s.Flows.Export(ctx, from, to, out); err != nil {
		return apierr.FromStream(err)
	}
	return out.Flush()
}

// flowSender sends the flows that a filter keeps. With a limit, it sends only the last ones, when flush is
// called.
type flowSender struct {
	node  string
	view  func() fsm.View
	keep  flowFilter
	onMap *flownames.Filter
	last  uint64
	kept  []*varvev1.ObserveResponse // a ring with the last ones; the oldest is at next
	next  int
	send  sendObserved
}

func (o *flowSender) flow(f *flows.Flow) error {
	if !o.keep.match(f) {
		return nil
	}
	from, to, ok := o.onMap.Match(f)
	if !ok {
		return nil
	}
	told := convert.Flow(o.node, f)
	told.Source.MapName, told.Destination.MapName = from, to
	for _, of := range o.view().ServicesAt(f.Dst, f.Port, f.Protocol) {
		told.Services = append(told.Services, of.String())
	}
	r := &varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Flow{Flow: told}}
	switch {
	case o.last == 0:
		return o.send(r)
	case uint64(len(o.kept)) < o.last:
		o.kept = append(o.kept, r)
	default:
		o.kept[o.next] = r
		o.next = (o.next + 1) % len(o.kept)
	}
	return nil
}

// gap sends a gap of the record, unless there is a limit.
func (o *flowSender) gap(g flows.Gap) error {
	if o.last > 0 {
		return nil
	}
	return o.send(&varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Gap{Gap: convert.Gap(g)}})
}

func (o *flowSender) flush() error {
	for i := range o.kept {
		if err := o.send(o.kept[(o.next+i)%len(o.kept)]); err != nil {
			return err
		}
	}
	o.last, o.kept = 0, nil
	return nil
}
