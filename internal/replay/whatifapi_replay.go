package replay

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/apilevel"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in whatifapi*.go implements WhatIfService: replaying recorded flows with other policies, and suggesting policies.

// WhatIfService has the handlers of varve.v1.WhatIfService. It tries policies on the flows of all nodes.
type WhatIfService struct {
	Node     string
	Log      states.Source
	Source   *SeenSource
	Preview  func(context.Context, *varvev1.ApplyObjectsRequest) (*gitops.ApplyPlan, error)
	Flows    *flows.Store // nil: flows are not recorded
	Auditor  *audit.Auditor
	States   *states.Reader
	Records  *flows.ClusterRecords
	AllNodes *flows.GatherNodes
	Namer    *flows.Namer
	// Controllers is nil without Kubernetes.
	Controllers orchestrator.ListControllers
}

// progressPause is the shortest time between two messages about progress.
const progressPause = 250 * time.Millisecond

// Replay implements WhatIfService.
func (s *WhatIfService) Replay(
	ctx context.Context, req *connect.Request[varvev1.AuditReplayRequest], stream *connect.ServerStream[varvev1.ReplayUpdate],
) error {
	result, err := s.ReplayCluster(ctx, req.Msg, func(u *varvev1.ReplayUpdate) {
		_ = stream.Send(u) // if the client is gone, ctx ends
	})
	if err != nil {
		return err
	}
	return stream.Send(&varvev1.ReplayUpdate{Result: result})
}

// ReplayNode implements WhatIfService.
func (s *WhatIfService) ReplayNode(
	ctx context.Context, req *connect.Request[varvev1.ReplayNodeRequest], stream *connect.ServerStream[varvev1.ReplayNodeUpdate],
) error {
	req.Msg.Change = cmp.Or(req.Msg.Change, new(varvev1.AuditReplayRequest))
	if len(req.Msg.Objects) == 0 && !req.Msg.Change.AgainstRecord && req.Msg.Change.Correction == "" {
		return apierr.Invalid("objects: is empty; if an agent older than release %s asks, upgrade it, or ask another node",
			apilevel.OldestRelease)
	}
	what, err := overrideOf(req.Msg.Objects, req.Msg.Change.Correction)
	if err != nil {
		return err
	}
	record, err := s.Records.Own(req.Msg.Period)
	if err != nil {
		return err
	}
	done, err := flows.AwaitTurn(ctx)
	if err != nil {
		return err
	}
	defer done()
	var sent time.Time
	result, err := s.replayRecord(ctx, record, what, req.Msg, false, func(judged, found int) {
		if time.Since(sent) >= progressPause {
			sent = time.Now()
			_ = stream.Send(&varvev1.ReplayNodeUpdate{Judged: uint64(judged), Found: uint64(found)}) // if the client is gone, ctx ends
		}
	})
	if err != nil {
		return err
	}
	return stream.Send(&varvev1.ReplayNodeUpdate{Result: result})
}

// ReplayCluster lets all nodes replay their flows, and adds up the results. It calls show now and then, one call at a
// time.
func (s *WhatIfService) ReplayCluster(
	ctx context.Context, req *varvev1.AuditReplayRequest, show func(*varvev1.ReplayUpdate),
) (*varvev1.AuditReplayResponse, error) {
	period, err := s.Records.Period(req.Since, req.Until)
	if err != nil {
		return nil, err
	}
	c, err := s.changeOf(ctx, req)
	if err != nil {
		return nil, err
	}
	return s.replayChange(ctx, req, period, c, show)
}

func (s *WhatIfService) replayChange(
	ctx context.Context, req *varvev1.AuditReplayRequest, period *varvev1.FlowPeriod, c *change, show func(*varvev1.ReplayUpdate),
) (*varvev1.AuditReplayResponse, error) {
	if len(c.objects) == 0 && !req.AgainstRecord && c.Correction == 0 { // no flow can change
		covered := &varvev1.Coverage{FromUnixNs: period.FromUnixNs, ToUnixNs: cmp.Or(period.ToUnixNs, s.Records.Now().UnixNano())}
		return &varvev1.AuditReplayResponse{Node: s.Node, Plan: c.plan, Coverage: covered, Doubts: finding.Encode(s.States.Stale()...)}, nil
	}
	what := c.PolicyOverride
	ask := &varvev1.ReplayNodeRequest{
		Change: &varvev1.AuditReplayRequest{
			OnlyChange: req.OnlyChange, AgainstRecord: req.AgainstRecord, SeenBy: req.SeenBy, Correction: req.Correction,
		},
		Period:  period,
		Objects: c.objects,
		Now:     isAboutNow(req),
	}
	begins := period.FromUnixNs
	if begins == 0 && s.Flows != nil {
		begins, _ = s.Records.Begins()
	}
	if err := s.checkDeletable(ctx, what, begins); err != nil {
		return nil, err
	}
	progress := &replayProgress{show: show}
	parts := map[string]*varvev1.ReplayNodeResult{}
	covered, err := flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.ReplayNodeResult]{
		Period:   period,
		ThisNode: req.ThisNode,
		Local: func(ctx context.Context, record *flows.NodeRecord) (*varvev1.ReplayNodeResult, error) {
			return c.inTime(ctx, func(ctx context.Context) (*varvev1.ReplayNodeResult, error) {
				return s.replayRecord(ctx, record, what, ask, req.ThisNode, progress.ofNode())
			})
		},
		Remote: func(ctx context.Context, o fanout.Node) (*varvev1.ReplayNodeResult, error) {
			return c.inTime(ctx, func(ctx context.Context) (*varvev1.ReplayNodeResult, error) {
				return replayAt(ctx, o, ask, progress.ofNode())
			})
		},
		Take:     func(node string, part *varvev1.ReplayNodeResult) { parts[node] = part },
		Progress: func(done, all int) { progress.update(func() { progress.done, progress.nodes = done, all }) },
	})
	if err != nil {
		return nil, err
	}
	var inOrder []*varvev1.ReplayNodeResult
	for _, node := range slices.Sorted(maps.Keys(parts)) {
		inOrder = append(inOrder, parts[node])
	}
	out := sumNodeResults(inOrder)
	out.Node, out.Coverage, out.FromUnixNs, out.ToUnixNs = s.Node, covered, covered.FromUnixNs, covered.ToUnixNs
	out.Plan = c.plan
	out.Doubts = finding.Encode(s.gapsOf(ctx, out, c, period)...)
	for _, n := range covered.Nodes {
		out.Gaps = append(out.Gaps, n.Gaps...)
	}
	slices.SortStableFunc(out.Gaps, func(a, b *varvev1.FlowGap) int { return cmp.Compare(a.FromUnixNs, b.FromUnixNs) })
	return out, nil
}

// replayRecord replays the flows of one node. alone says that no other node is asked.
func (s *WhatIfService) replayRecord(
	ctx context.Context, record *flows.NodeRecord, what audit.PolicyOverride,
	req *varvev1.ReplayNodeRequest, alone bool, progress func(judged, found int),
) (*varvev1.ReplayNodeResult, error) {
	q, err := s.Source.Flows(ctx, record)
	if err != nil {
		return nil, err
	}
	if what.Correction == fsm.CorrectionStrictHostFirewall { // it ends connections that policy denies already
		q.Sockets, err = s.Source.NodeSockets(record.Node)
		if err != nil {
			return nil, err
		}
	}
	q.Override = what
	q.OnlyChange = req.Change.OnlyChange
	q.Now = req.Now
	q.AgainstRecord = req.Change.AgainstRecord
	if !q.AgainstRecord { // that compares what the policies mean
		q.CNI = states.CNIProfileOf(ctx, s.Records.Past, s.Log.View())
	}
	q.Alone = alone
	q.Progress = progress
	narrow(&q, convert.LimitOf(req.Change.SeenBy))
	r, err := s.Auditor.ReplayNode(ctx, q)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	names, err := s.Namer.Names(ctx, record.Node, record.FromNS, s.Log.View())
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return nodeResult(r, names, record.Coverage), nil
}

// replayAt asks another node for its part.
func replayAt(
	ctx context.Context, o fanout.Node, req *varvev1.ReplayNodeRequest, progress func(judged, found int),
) (*varvev1.ReplayNodeResult, error) {
	stream, err := varvev1connect.NewWhatIfServiceClient(o.HTTP, o.URL).ReplayNode(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	for stream.Receive() {
		if result := stream.Msg().Result; result != nil {
			return result, nil
		}
		progress(int(stream.Msg().Judged), int(stream.Msg().Found))
	}
	return nil, cmp.Or(stream.Err(), errors.New("its answer has ended without a result"))
}

// replayProgress adds up the progress of all nodes.
type replayProgress struct {
	show func(*varvev1.ReplayUpdate)

	mu                         sync.Mutex
	judged, found, done, nodes int
	shown                      time.Time
}

// ofNode returns the function that takes the progress of one more node.
func (p *replayProgress) ofNode() func(judged, found int) {
	var hadJudged, hadFound int
	return func(judged, found int) {
		p.update(func() { p.judged, p.found = p.judged+judged-hadJudged, p.found+found-hadFound })
		hadJudged, hadFound = judged, found
	}
}

func (p *replayProgress) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if change(); time.Since(p.shown) >= progressPause {
		p.shown = time.Now()
		p.show(&varvev1.ReplayUpdate{Judged: uint64(p.judged), Found: uint64(p.found), NodesDone: uint32(p.done), Nodes: uint32(p.nodes)})
	}
}
