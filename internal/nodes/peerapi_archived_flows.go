package nodes

import (
	"context"
	"errors"
	"io/fs"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// flowArchiveFor returns the archive or this voter's copies for a call of another node, and the name of that node.
func (s *PeerService) flowArchiveFor(ctx context.Context, copies bool) (archive.FlowStore, string, error) {
	from, ok := s.Log.View().NodeByServer(access.ActorFrom(ctx).ID)
	if !ok {
		return nil, "", errNoNode
	}
	if copies {
		voters, ok := s.ArchivedFlows.(*archive.VoterFlows)
		if !ok || voters.Own == nil {
			return nil, "", apierr.FailedPrecondition("node %s keeps no copies of flows: it has an archive, or does not vote", s.Node)
		}
		return voters.Own, from.Name, nil
	}
	store, direct := s.ArchivedFlows.(*archive.FlowFolder)
	if !direct {
		return nil, "", apierr.FailedPrecondition(
			"node %s does not open an archive for flows; give all agents the same --archive and --archive-flows-max-age", s.Node,
		)
	}
	return store, from.Name, nil
}

// ArchiveFlows implements PeerService. A node can add only to its own flows.
func (s *PeerService) ArchiveFlows(
	ctx context.Context, req *connect.Request[varvev1.ArchiveFlowsRequest],
) (*connect.Response[varvev1.ArchiveFlowsResponse], error) {
	store, node, err := s.flowArchiveFor(ctx, req.Msg.Copies)
	if err != nil {
		return nil, err
	}
	var span archive.FlowSpan
	if copies, ok := store.(archive.CopyHolder); ok {
		span, err = copies.AddAfter(ctx, node, req.Msg.AfterUnixNs, req.Msg.Summary)
	} else {
		span, err = store.Add(ctx, node, req.Msg.Summary)
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(&varvev1.ArchiveFlowsResponse{BeginUnixNs: span.FromNS, EndUnixNs: span.ToNS}), nil
}

// ListArchivedFlows implements PeerService.
func (s *PeerService) ListArchivedFlows(
	ctx context.Context, req *connect.Request[varvev1.ListArchivedFlowsRequest],
) (*connect.Response[varvev1.ListArchivedFlowsResponse], error) {
	store, _, err := s.flowArchiveFor(ctx, req.Msg.Copies)
	if err != nil {
		return nil, err
	}
	sizes, err := listFlows(ctx, store, req.Msg.Node)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(&varvev1.ListArchivedFlowsResponse{Sizes: sizes}), nil
}

// listFlows lists the objects of a node. Without a node, it lists the nodes of a voter's copies.
func listFlows(ctx context.Context, store archive.FlowStore, node string) (map[string]int64, error) {
	copies, ok := store.(archive.CopyHolder)
	if !ok || node != "" {
		return store.List(ctx, node)
	}
	nodes, err := copies.Nodes(ctx)
	names := map[string]int64{}
	for _, name := range nodes {
		names[name] = 0
	}
	return names, err
}

// GetArchivedFlows implements PeerService.
func (s *PeerService) GetArchivedFlows(
	ctx context.Context, req *connect.Request[varvev1.GetArchivedFlowsRequest],
) (*connect.Response[varvev1.GetArchivedFlowsResponse], error) {
	store, _, err := s.flowArchiveFor(ctx, req.Msg.Copies)
	if err != nil {
		return nil, err
	}
	data, err := store.Get(ctx, req.Msg.Node, req.Msg.Name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, connect.NewError(connect.CodeNotFound, err)
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(&varvev1.GetArchivedFlowsResponse{Data: data}), nil
}

// SendLastFlows implements PeerService.
func (s *PeerService) SendLastFlows(
	ctx context.Context, _ *connect.Request[varvev1.SendLastFlowsRequest],
) (*connect.Response[varvev1.SendLastFlowsResponse], error) {
	if _, ok := s.Log.View().NodeByServer(access.ActorFrom(ctx).ID); !ok {
		return nil, errNoNode
	}
	if s.LastFlows != nil {
		if err := s.LastFlows(ctx); err != nil {
			return nil, connect.NewError(connect.CodeUnavailable, err)
		}
	}
	return connect.NewResponse(new(varvev1.SendLastFlowsResponse)), nil
}
