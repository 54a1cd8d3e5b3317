package middleware

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// decider says how a procedure that writes avoids an answer from a stale copy of the log.
type decider int

const (
	// afterCatchUp is for a handler that decides from the node's View. The interceptor first confirms that View, except
	// for a dry run.
	afterCatchUp decider = iota + 1
	// inHandler is for a handler that calls ConfirmView itself, because only some requests need it.
	inHandler
	// byLog is for a handler that always appends, and answers with the outcome.
	byLog
	// byNode is for a handler that needs only the node's own facts.
	byNode
)

// Writers has each procedure for users that has side effects. A test fails if one is missing.
var Writers = map[string]decider{
	varvev1connect.PolicyServiceApplyProcedure:            afterCatchUp,
	varvev1connect.PolicyServiceDeleteProcedure:           afterCatchUp,
	varvev1connect.AdoptionServiceTryProcedure:            afterCatchUp,
	varvev1connect.ObjectServiceApplyProcedure:            afterCatchUp,
	varvev1connect.ServiceServiceApplyProcedure:           afterCatchUp,
	varvev1connect.ServiceServiceDeleteProcedure:          afterCatchUp,
	varvev1connect.ServiceServiceDeleteEdgeProcedure:      afterCatchUp,
	varvev1connect.ServiceServiceExportProcedure:          afterCatchUp,
	varvev1connect.CertificateServiceRevokeProcedure:      afterCatchUp,
	varvev1connect.ClusterServiceRevokeTokenProcedure:     afterCatchUp,
	varvev1connect.ClusterServiceRemoveNodeProcedure:      afterCatchUp,
	varvev1connect.ClusterServiceSpreadAddressesProcedure: afterCatchUp,
	varvev1connect.ClusterServiceFinishUpgradeProcedure:   afterCatchUp,
	varvev1connect.ClusterServiceRetireCAProcedure:        afterCatchUp,
	varvev1connect.ClusterMeshServiceDisconnectProcedure:  afterCatchUp,
	varvev1connect.ClusterMeshServiceExportProcedure:      afterCatchUp,
	varvev1connect.SnapshotServiceRestoreAtProcedure:      afterCatchUp,
	varvev1connect.SnapshotServiceRevertProcedure:         afterCatchUp,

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
	varvev1connect.LogServiceRecordBackupProcedure:  byNode,
}

// dryRunner is a request that can ask for a dry run. A dry run changes nothing, so it needs no leader.
type dryRunner interface{ GetDryRun() bool }

var _ = []dryRunner{
	(*varvev1.ApplyPolicyRequest)(nil), (*varvev1.ApplyServicesRequest)(nil), (*varvev1.RestoreAtRequest)(nil), (*varvev1.RevertRequest)(nil),
	(*varvev1.SpreadAddressesRequest)(nil),
}

// needsCatchUp reports whether the interceptor must confirm the node's View for a request.
func needsCatchUp(procedure string, request any) bool {
	if Writers[procedure] != afterCatchUp {
		return false
	}
	r, ok := request.(dryRunner)
	return !ok || !r.GetDryRun()
}
