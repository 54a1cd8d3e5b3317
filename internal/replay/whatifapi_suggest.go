package replay

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// Suggest implements WhatIfService.
func (s *WhatIfService) Suggest(
	ctx context.Context, req *connect.Request[varvev1.SuggestRequest],
) (*connect.Response[varvev1.SuggestResponse], error) {
	return s.suggest(ctx, req, nil)
}

// SuggestWithProgress implements WhatIfService.
func (s *WhatIfService) SuggestWithProgress(
	ctx context.Context, req *connect.Request[varvev1.SuggestRequest], stream *connect.ServerStream[varvev1.SuggestUpdate],
) error {
	result, err := s.suggest(ctx, req, func(p *varvev1.FlowProgress) {
		_ = stream.Send(&varvev1.SuggestUpdate{Progress: p}) // if the client is gone, ctx ends
	})
	if err != nil {
		return err
	}
	return stream.Send(&varvev1.SuggestUpdate{Result: result.Msg})
}

func (s *WhatIfService) suggest(
	ctx context.Context, req *connect.Request[varvev1.SuggestRequest], show func(*varvev1.FlowProgress),
) (*connect.Response[varvev1.SuggestResponse], error) {
	found, err := s.Plan(ctx, req.Msg, show)
	if err != nil {
		return nil, err
	}
	manifest, err := found.Manifest()
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	return connect.NewResponse(&varvev1.SuggestResponse{
		Manifest: manifest, Coverage: found.Coverage, Warnings: found.Warnings, Doubts: finding.Encode(found.AllGaps()...),
	}), nil
}

// Suggestion is a plan with what it rests on.
type Suggestion struct {
	*intent.Plan
	Coverage *varvev1.Coverage
	// Gaps lack those about the workloads that have not run.
	Gaps []finding.Gap
}

// AllGaps returns why the policies may lack connections.
func (s *Suggestion) AllGaps() []finding.Gap {
	all := slices.Clone(s.Gaps)
	for _, u := range s.Unseen {
		if u.IsCronJob() || slices.Contains(s.Namespaces(), u.Namespace) {
			all = append(all, finding.Gap{Kind: finding.NotRun, Detail: u.String()})
		}
	}
	return all
}

// Plan finds what the workloads need. show may be nil.
func (s *WhatIfService) Plan(ctx context.Context, req *varvev1.SuggestRequest, show func(*varvev1.FlowProgress)) (*Suggestion, error) {
	period, err := s.Records.Period(req.Since, req.Until)
	if err != nil {
		return nil, err
	}
	var all SeenCluster
	covered, err := flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.SuggestNodeResponse]{
		Period:   period,
		ThisNode: req.ThisNode,
		Local: func(ctx context.Context, record *flows.NodeRecord) (*varvev1.SuggestNodeResponse, error) {
			return s.connectionsIn(ctx, record, req.Namespace)
		},
		Remote: func(ctx context.Context, o fanout.Node) (*varvev1.SuggestNodeResponse, error) {
			r, err := varvev1connect.NewWhatIfServiceClient(o.HTTP, o.URL).
				SuggestNode(ctx, connect.NewRequest(&varvev1.SuggestNodeRequest{Period: period, Namespace: req.Namespace}))
			if err != nil {
				return nil, err
			}
			return r.Msg, nil
		},
		Show: show,
		Take: func(_ string, answer *varvev1.SuggestNodeResponse) { all.Add(answer) },
	})
	if err != nil {
		return nil, err
	}
	in := intent.Input{
		View: s.Log.View(), Connections: all.Connections(), Namespace: req.Namespace, Partial: req.ThisNode, FromNS: recordedFrom(covered),
	}
	gaps := slices.Concat(coverage.Gaps(covered), s.Source.CoverageGap(period, covered))
	if s.Controllers != nil {
		in.Controllers, err = s.Controllers(ctx)
		in.HasControllers = err == nil
	}
	if err != nil {
		detail := "Kubernetes does not list its CronJobs, Deployments and StatefulSets (" + err.Error() + "), so some may not have run"
		gaps = append(gaps, finding.Gap{Kind: finding.NotRun, Detail: detail})
	}
	var unread error
	in.Events = s.eventsOfPods(ctx, &unread)
	plan := intent.New(in)
	if unread != nil {
		return nil, apierr.FromPast(ctx, unread)
	}
	if len(plan.Namespaces()) == 0 && len(gaps) == 0 {
		gaps = append(gaps, s.noFlows())
	}
	return &Suggestion{plan, covered, append(gaps, s.States.Stale()...)}, nil
}

// recordedFrom returns the first time of a period for which some node has flows.
func recordedFrom(c *varvev1.Coverage) int64 {
	first := c.ToUnixNs
	for _, n := range c.Nodes {
		first = min(first, cmp.Or(n.RecordedFromUnixNs, first))
	}
	return max(first, c.FromUnixNs)
}

// eventsOfPods yields the log's events about endpoints, workloads and namespaces, and then sets failure.
func (s *WhatIfService) eventsOfPods(ctx context.Context, failure *error) iter.Seq[*eventpb.Event] {
	return func(yield func(*eventpb.Event) bool) {
		records, more := s.States.Past, true
		*failure = records.Log.Read(ctx, records.Oldest()+1, records.Newest(), func(r log.Record) error {
			kind, _, _ := bytes.Cut(log.PeekStream(r.Event), []byte("/"))
			isWanted := slices.Contains([]string{"endpoint", "workload", "namespace"}, string(kind))
			if !more || !isWanted || r.Outcome != log.OutcomeApplied {
				return nil
			}
			e, err := log.Unmarshal(r.Event)
			more = err == nil && yield(e)
			return err
		})
	}
}

// SuggestNode implements WhatIfService.
func (s *WhatIfService) SuggestNode(
	ctx context.Context, req *connect.Request[varvev1.SuggestNodeRequest],
) (*connect.Response[varvev1.SuggestNodeResponse], error) {
	record, err := s.Records.Own(req.Msg.Period)
	if err != nil {
		return nil, err
	}
	done, err := flows.AwaitTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	out, err := s.connectionsIn(ctx, record, req.Msg.Namespace)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(out), nil
}

// connectionsIn returns each kind of connection in a record once.
func (s *WhatIfService) connectionsIn(ctx context.Context, record *flows.NodeRecord, namespace string) (*varvev1.SuggestNodeResponse,
	error) {
	q, err := s.Source.Flows(ctx, record)
	if err != nil {
		return nil, err
	}
	out, err := SeenConnections(ctx, s.Auditor, q, s.Log.View(), namespace)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	record.Coverage.Gaps = append(record.Coverage.Gaps, out.Coverage.GetGaps()...)
	out.Coverage = record.Coverage
	return out, nil
}
