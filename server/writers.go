package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
)

// decider says how a procedure that writes avoids an answer from a stale copy of the log.
type decider int

const (
	// afterCatchUp is for a handler that decides from the node's View. The interceptor first confirms that View, except
	// for a dry run.
	afterCatchUp decider = iota + 1
	// inHandler is for a handler that calls confirmView itself, because only some requests need it.
	inHandler
	// byLog is for a handler that always appends, and answers with the outcome.
	byLog
	// byNode is for a handler that needs only the node's own facts.
	byNode
)

// writers has each procedure for users that has side effects. A test fails if one is missing.
var writers = map[string]decider{
	varvev1connect.PolicyServiceApplyProcedure:           afterCatchUp,
	varvev1connect.PolicyServiceDeleteProcedure:          afterCatchUp,
	varvev1connect.ServiceServiceApplyProcedure:          afterCatchUp,
	varvev1connect.ServiceServiceDeleteProcedure:         afterCatchUp,
	varvev1connect.ServiceServiceDeleteEdgeProcedure:     afterCatchUp,
	varvev1connect.ServiceServiceExportProcedure:         afterCatchUp,
	varvev1connect.CertificateServiceRevokeProcedure:     afterCatchUp,
	varvev1connect.ClusterServiceRevokeTokenProcedure:    afterCatchUp,
	varvev1connect.ClusterServiceRemoveNodeProcedure:     afterCatchUp,
	varvev1connect.ClusterServiceRetireCAProcedure:       afterCatchUp,
	varvev1connect.ClusterMeshServiceDisconnectProcedure: afterCatchUp,
	varvev1connect.ClusterMeshServiceExportProcedure:     afterCatchUp,
	varvev1connect.SnapshotServiceRestoreAtProcedure:     afterCatchUp,
	varvev1connect.SnapshotServiceRevertProcedure:        afterCatchUp,

	varvev1connect.SnapshotServiceRestoreProcedure:    inHandler, // only the messages say whether it is a dry run
	varvev1connect.ClusterServiceRotateCAProcedure:    inHandler, // a worker names the voters, also without a leader
	varvev1connect.ClusterMeshServiceConnectProcedure: inHandler, // the same
	varvev1connect.EndpointServiceAddProcedure:        inHandler,
	varvev1connect.EndpointServiceSetLabelsProcedure:  inHandler,
	varvev1connect.EndpointServiceConfigureProcedure:  inHandler,
	varvev1connect.EndpointServiceDeleteProcedure:     inHandler,

	varvev1connect.LogServiceAppendProcedure:           byLog,
	varvev1connect.LogServiceAppendStreamProcedure:     byLog,
	varvev1connect.NamespaceServiceApplyProcedure:      byLog,
	varvev1connect.CertificateServiceCreateProcedure:   byLog,
	varvev1connect.ClusterServiceCreateTokenProcedure:  byLog,
	varvev1connect.ClusterServiceAddNodeRangeProcedure: byLog,
	varvev1connect.ClusterMeshServiceInviteProcedure:   byLog,

	varvev1connect.EndpointServiceCollectProcedure:  byNode,
	varvev1connect.ClusterServiceHandOverProcedure:  byNode,
	varvev1connect.LogServiceConfirmBackupProcedure: byNode,
	varvev1connect.LogServiceBackupKeysProcedure:    byNode,
}

// needsCatchUp reports whether the interceptor must confirm the node's View for a request.
func needsCatchUp(procedure string, request any) bool {
	if writers[procedure] != afterCatchUp {
		return false
	}
	r, ok := request.(interface{ GetDryRun() bool })
	return !ok || !r.GetDryRun()
}

// confirmIfRemote confirms the View if it has an endpoint on another node. That is no fact of this node.
func (s *Server) confirmIfRemote(ctx context.Context, ref fsm.EndpointRef) error {
	if ep, ok := s.Log.View().Endpoint(ref); !ok || ep.Node == s.Node {
		return nil
	}
	return s.confirmView(ctx)
}

// confirmUnlessLocal confirms the View unless it has an endpoint on this node.
func (s *Server) confirmUnlessLocal(ctx context.Context, ref fsm.EndpointRef) error {
	if ep, ok := s.Log.View().Endpoint(ref); ok && ep.Node == s.Node {
		return nil
	}
	return s.confirmView(ctx)
}

// refuseToken returns the error for a token that this node's log does not accept. A node without a leader may only lack it.
func (s *Server) refuseToken(refusal error) error {
	if m := s.Members; m != nil && m.Current != nil {
		if why := m.Current(); why != nil {
			return connect.NewError(connect.CodeUnavailable, fmt.Errorf("node %s cannot check the token: %w; try again, or use the address of another node", s.Node, why))
		}
	}
	return refusal
}
