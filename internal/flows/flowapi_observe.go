package flows

import (
	"context"
	"errors"
	"io"
	"math"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/log"
)

// The code in flowapi*.go implements FlowService, which reads flows and the proxies' logs. It also sets up the service for Hubble's
// clients.

// FlowLog is the part of server.Log that this package calls.
type FlowLog interface {
	View() fsm.View
	Head() (log.Revision, log.Hash)
	First() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
	Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error
}

// ProxyLogs has the calls of FlowService that read the logs of all nodes' proxies.
type ProxyLogs interface {
	ReadAllRequests(
		context.Context, *connect.Request[varvev1.ReadRequestsRequest], *connect.ServerStream[varvev1.ReadAllRequestsResponse],
	) error
	ReadAllQuestions(
		context.Context, *connect.Request[varvev1.ReadQuestionsRequest], *connect.ServerStream[varvev1.ReadAllQuestionsResponse],
	) error
}

// FlowService has the handlers of varve.v1.FlowService.
type FlowService struct {
	ProxyLogs

	Node       string
	Archive    bool // the server answers from an archive
	Log        FlowLog
	Flows      *Store // nil: flows are not recorded
	OtherNodes fanout.Nodes
	Records    *ClusterRecords
	AllNodes   *GatherNodes
	Namer      *Namer
}

// Observe implements FlowService.
func (s *FlowService) Observe(
	ctx context.Context, req *connect.Request[varvev1.ObserveRequest], stream *connect.ServerStream[varvev1.ObserveResponse],
) error {
	s.AllNodes.NameNode(stream.ResponseHeader())
	keep, err := newFlowFilter(s.Log.View(), req.Msg.Filter)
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
func (s *FlowService) observeOwn(ctx context.Context, req *varvev1.ObserveRequest, keep flowFilter, send sendObserved) error {
	from, to, err := s.Records.Span(req.Since, req.Until, math.MaxInt64)
	if err != nil {
		return err
	}
	if err := send(nil); err != nil {
		return err
	}
	out := flowSender{node: s.Node, view: s.Log.View, keep: keep, last: req.Last, withGaps: req.WithGaps, send: send}
	out.withTransfers = req.WithTransfers
	out.onMap, err = s.Namer.Filter(ctx, req.Filter.GetMap(), s.Node, from, to)
	if err != nil {
		return apierr.FromPast(ctx, err)
	}
	w := newWindow(from, min(to, s.Flows.Now().UnixNano()), out.flow, out.gap)
	w.withLate = true
	switch {
	case req.Follow:
		return apierr.FromStream(s.Flows.follow(ctx, w, out.flush))
	case req.Since == "":
		err = w.finish(ctx, s.Flows.snapshot(), piece{}, from)
	default:
		err = w.readAll(ctx, s.Flows.snapshot(), false)
	}
	if err == nil {
		err = out.flush()
	}
	return apierr.FromStream(err)
}

// Export implements FlowService.
func (s *FlowService) Export(
	ctx context.Context, req *connect.Request[varvev1.ExportFlowsRequest], stream *connect.ServerStream[varvev1.ExportChunk],
) error {
	from, to, err := s.Records.Span(req.Msg.Since, req.Msg.Until, 0)
	if err != nil {
		return err
	}
	var file string
	out := &serving.Chunks{Send: func(b []byte) error { return stream.Send(&varvev1.ExportChunk{Data: b, File: file}) }}
	if req.Msg.Summaries {
		return apierr.FromStream(s.Flows.SummaryFiles(func(name string, content *io.SectionReader) error {
			file = name
			if size, has := req.Msg.HaveBytes[name]; has && size == content.Size() {
				return out.Send(nil)
			}
			_, err := io.Copy(out, content)
			return errors.Join(err, out.Flush())
		}))
	}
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
	onMap *NameFilter
	last  uint64
	kept  []*varvev1.ObserveResponse // a ring with the last ones; the oldest is at next
	next  int
	send  sendObserved

	withGaps bool  // also send gaps if there is a limit
	gaps     []Gap // the last ones

	withTransfers bool // as in ObserveRequest
	held          heldFlows
	live          bool // flush was called, so nothing is held back any more
}

func (o *flowSender) flow(f *Flow) error {
	if (f.isLate() && !f.hasTransfer()) || !o.keep.match(f) {
		return nil
	}
	if err := o.held.release(f.FirstNS, o.pass); err != nil {
		return err
	}
	if f.isLate() {
		_, f = f.Split()
		wanted := o.withTransfers || f.Replies.Stalled.Count > 0
		if o.held.absorb(f) || !wanted {
			return nil
		}
	}
	from, to, ok := o.onMap.Match(f)
	if !ok {
		return nil
	}
	told := FlowProto(o.node, f)
	told.Source.MapName, told.Destination.MapName = from, to
	if f.Spread.Varies&(VariesDst|VariesPort) == 0 {
		for _, of := range o.view().ServicesAt(f.Dst, f.Port, f.Protocol) {
			told.Services = append(told.Services, of.String())
		}
	}
	if !o.keep.matchService(told) {
		return nil
	}
	if o.live {
		return o.pass(heldFlow{flow: told})
	}
	o.held.hold(f, told)
	return nil
}

func (o *flowSender) gap(g Gap) error {
	if o.live {
		return o.passGap(g)
	}
	o.held.queue = append(o.held.queue, heldFlow{atNS: g.FromNS, gap: &g})
	return nil
}

// pass sends a flow or a gap that is final. With a limit, it keeps the flow for flush.
func (o *flowSender) pass(final heldFlow) error {
	if final.gap != nil {
		return o.passGap(*final.gap)
	}
	r := &varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Flow{Flow: final.flow}}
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

// passGap sends a gap of the record. With a limit, it keeps the gap for flush, or leaves it out.
func (o *flowSender) passGap(g Gap) error {
	if o.last == 0 {
		return o.send(gapResponse(g))
	}
	if beforeRecord := g.FromNS == 0 && g.Damaged == ""; o.withGaps && !beforeRecord {
		o.gaps = append(o.gaps, g)
		if uint64(len(o.gaps)) > o.last {
			o.gaps = o.gaps[1:]
		}
	}
	return nil
}

func gapResponse(g Gap) *varvev1.ObserveResponse {
	return &varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Gap{Gap: GapProto(g)}}
}

// releaseAll ends the wait for later rows.
func (o *flowSender) releaseAll() error {
	o.live = true
	return o.held.release(math.MaxInt64, o.pass)
}

// flush sends the kept flows, and the gaps between and after them. Earlier gaps matter only if the limit is not reached.
func (o *flowSender) flush() error {
	if err := o.releaseAll(); err != nil {
		return err
	}
	var all []*varvev1.ObserveResponse
	gaps, full := o.gaps, uint64(len(o.kept)) == o.last
	for i := range o.kept {
		r := o.kept[(o.next+i)%len(o.kept)]
		for atNS := r.GetFlow().FirstUnixNs; len(gaps) > 0 && gaps[0].FromNS < atNS; gaps = gaps[1:] {
			if i > 0 || !full || gaps[0].ToNS > atNS {
				all = append(all, gapResponse(gaps[0]))
			}
		}
		all = append(all, r)
	}
	for _, g := range gaps {
		all = append(all, gapResponse(g))
	}
	for _, r := range all {
		if err := o.send(r); err != nil {
			return err
		}
	}
	o.last, o.kept, o.gaps = 0, nil, nil
	return nil
}
