package server

import (
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/server/internal/seen"
)

// Suggest implements WhatIfService.
func (s whatIfService) Suggest(ctx context.Context, req *connect.Request[varvev1.SuggestRequest]) (*connect.Response[varvev1.SuggestResponse], error) {
	period, err := s.flowPeriod(req.Msg.Since, req.Msg.Until)
	if err != nil {
		return nil, err
	}
	var all seen.Cluster
	covered, err := askCluster(ctx, s.Server, clusterQuestion[*varvev1.SuggestNodeResponse]{
		period:   period,
		thisNode: req.Msg.ThisNode,
		local: func(ctx context.Context, record *nodeRecord) (*varvev1.SuggestNodeResponse, error) {
			return s.connectionsIn(ctx, record, req.Msg.Namespace)
		},
		remote: func(ctx context.Context, o OtherNode) (*varvev1.SuggestNodeResponse, error) {
			r, err := varvev1connect.NewWhatIfServiceClient(o.HTTP, o.URL).SuggestNode(ctx, connect.NewRequest(&varvev1.SuggestNodeRequest{Period: period, Namespace: req.Msg.Namespace}))
			if err != nil {
				return nil, err
			}
			return r.Msg, nil
		},
		take: func(_ string, answer *varvev1.SuggestNodeResponse) { all.Add(answer) },
	})
	if err != nil {
		return nil, err
	}
	out, err := all.Suggest(s.Log.View(), req.Msg.Namespace)
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	out.Coverage = covered
	return connect.NewResponse(out), nil
}

// SuggestNode implements WhatIfService.
func (s whatIfService) SuggestNode(ctx context.Context, req *connect.Request[varvev1.SuggestNodeRequest]) (*connect.Response[varvev1.SuggestNodeResponse], error) {
	record, err := s.ownRecord(req.Msg.Period)
	if err != nil {
		return nil, err
	}
	out, err := s.connectionsIn(ctx, record, req.Msg.Namespace)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(out), nil
}

// connectionsIn returns each kind of connection in a record once.
func (s whatIfService) connectionsIn(ctx context.Context, record *nodeRecord, namespace string) (*varvev1.SuggestNodeResponse, error) {
	q, err := s.nodeQuestion(ctx, record)
	if err != nil {
		return nil, err
	}
	out, err := seen.Connections(ctx, s.auditor, q, s.Log.View(), namespace)
	if err != nil {
		return nil, replayError(ctx, err)
	}
	out.Coverage = record.coverage
	return out, nil
}
