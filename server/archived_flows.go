package server

import (
	"cmp"
	"context"
	"errors"
	"io/fs"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/internal/feature/archive"
)

// errBeforePeriod says that a node has nothing to do with a period, because it had left by then.
var errBeforePeriod = errors.New("the node left before the period")

// formerNodes returns the nodes that have left the cluster but may have flows in a period, and when they left.
func (s *Server) formerNodes(ctx context.Context, period *varvev1.FlowPeriod) map[string]int64 {
	former := map[string]int64{}
	if s.Archive { // there, all nodes with flows are OtherNodes
		return former
	}
	for n := range s.Log.View().Nodes() {
		if !n.Left {
			continue
		}
		// If the history has lost the event, its oldest one is the latest possible time.
		leftNS := s.flowNow().UnixNano()
		if r, err := s.Past.Record(ctx, max(n.Revision, s.Past.Log.First())); err == nil {
			leftNS = r.TimeNS
		}
		if leftNS >= period.GetFromUnixNs() {
			former[n.Name] = leftNS
		}
	}
	return former
}

// archivedRecord returns a period of what the archive has of a node, until the node left or else until now. Without
// archived flows the record is one gap. The error may be [errBeforePeriod].
func (s *Server) archivedRecord(ctx context.Context, node string, untilNS int64, period *varvev1.FlowPeriod) (*nodeRecord, error) {
	archived := new(archive.FlowRecord)
	if s.ArchivedFlows != nil {
		var err error
		if archived, err = archive.OpenFlows(ctx, s.ArchivedFlows, node); err != nil {
			return nil, err
		}
	}
	span := archived.Span()
	r := &nodeRecord{
		node:     node,
		fromNS:   cmp.Or(period.GetFromUnixNs(), span.FromNS),
		toNS:     min(cmp.Or(period.GetToUnixNs(), s.flowNow().UnixNano()), max(untilNS, span.ToNS)),
		source:   archived,
		coverage: &varvev1.NodeCoverage{Node: node, RecordedFromUnixNs: span.FromNS, Archived: span.FromNS != 0},
	}
	if r.fromNS == 0 && s.Flows != nil {
		r.fromNS = s.Flows.Stats().FromNS
	}
	if r.fromNS == 0 || r.fromNS > r.toNS {
		return nil, errBeforePeriod
	}
	return r, nil
}

// ownFlows is this node's flow record, and before it what only the archive has under the node's name: flows that the
// record has deleted, and those of an earlier machine.
type ownFlows struct{ *Server }

// begins returns when the node's record begins, and when both together do. An empty record begins now.
func (s ownFlows) begins() (recordNS, allNS int64) {
	recordNS = cmp.Or(s.Flows.Stats().FromNS, s.Flows.Now().UnixNano())
	if s.ArchivedFrom == nil {
		return recordNS, recordNS
	}
	return recordNS, min(recordNS, cmp.Or(s.ArchivedFrom(), recordNS))
}

// Read implements [audit.Recording].
func (s ownFlows) Read(ctx context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	if recordNS, allNS := s.begins(); max(fromNS, allNS) < recordNS {
		archived, err := archive.OpenFlows(ctx, s.ArchivedFlows, s.Node)
		if err != nil {
			return err
		}
		older := archived.Before(recordNS)
		endNS := older.Span().ToNS
		if fromNS <= endNS {
			if err := older.Read(ctx, fromNS, min(toNS, endNS), flow, gap); err != nil || toNS <= endNS {
				return err
			}
			fromNS = endNS + 1
		}
	}
	return s.Flows.Read(ctx, fromNS, toNS, flow, gap)
}

// flowArchiveFor returns the archive for a call of another node, and the name of that node.
func (s peersService) flowArchiveFor(ctx context.Context) (archive.FlowStore, string, error) {
	from, ok := s.Log.View().NodeByServer(ActorFrom(ctx).ID)
	if !ok {
		return nil, "", errNoNode
	}
	store, direct := s.ArchivedFlows.(*archive.FlowFolder)
	if !direct {
		return nil, "", failedPrecondition("node %s does not open an archive for flows; give all agents the same --archive and --archive-flows-max-age", s.Node)
	}
	return store, from.Name, nil
}

// ArchiveFlows implements PeerService. A node can add only to its own flows.
func (s peersService) ArchiveFlows(ctx context.Context, req *connect.Request[varvev1.ArchiveFlowsRequest]) (*connect.Response[varvev1.ArchiveFlowsResponse], error) {
	store, node, err := s.flowArchiveFor(ctx)
	if err != nil {
		return nil, err
	}
	span, err := store.Add(ctx, node, req.Msg.Summary)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(&varvev1.ArchiveFlowsResponse{BeginUnixNs: span.FromNS, EndUnixNs: span.ToNS}), nil
}

// ListArchivedFlows implements PeerService.
func (s peersService) ListArchivedFlows(ctx context.Context, req *connect.Request[varvev1.ListArchivedFlowsRequest]) (*connect.Response[varvev1.ListArchivedFlowsResponse], error) {
	store, _, err := s.flowArchiveFor(ctx)
	if err != nil {
		return nil, err
	}
	sizes, err := store.List(ctx, req.Msg.Node)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(&varvev1.ListArchivedFlowsResponse{Sizes: sizes}), nil
}

// GetArchivedFlows implements PeerService.
func (s peersService) GetArchivedFlows(ctx context.Context, req *connect.Request[varvev1.GetArchivedFlowsRequest]) (*connect.Response[varvev1.GetArchivedFlowsResponse], error) {
	store, _, err := s.flowArchiveFor(ctx)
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
