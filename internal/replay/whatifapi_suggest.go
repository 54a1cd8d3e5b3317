package replay

import (
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/coverage"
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
	period, err := s.Records.Period(req.Msg.Since, req.Msg.Until)
	if err != nil {
		return nil, err
	}
	var all SeenCluster
	covered, err := flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.SuggestNodeResponse]{
		Period:   period,
		ThisNode: req.Msg.ThisNode,
		Local: func(ctx context.Context, record *flows.NodeRecord) (*varvev1.SuggestNodeResponse, error) {
			return s.connectionsIn(ctx, record, req.Msg.Namespace)
		},
		Remote: func(ctx context.Context, o fanout.Node) (*varvev1.SuggestNodeResponse, error) {
			r, err := varvev1connect.NewWhatIfServiceClient(o.HTTP, o.URL).
				SuggestNode(ctx, connect.NewRequest(&varvev1.SuggestNodeRequest{Period: period, Namespace: req.Msg.Namespace}))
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
	out, err := all.Suggest(s.Log.View(), req.Msg.Namespace)
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	out.Coverage = covered
	gaps := append(coverage.Gaps(covered), s.Source.CoverageGap(period, covered)...)
	if out.Manifest == "" && len(gaps) == 0 {
		gaps = append(gaps, s.noFlows())
	}
	out.Doubts = finding.Encode(append(gaps, s.States.Stale()...)...)
	return connect.NewResponse(out), nil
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
