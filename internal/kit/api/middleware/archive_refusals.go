package middleware

import (
	"cmp"
	"net/http"
	"path"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/api/hubble/peer/peerconnect"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

const (
	onlyRead   = "this is an archive, which can only be read; ask an agent, without --log"
	onlyAgents = "only a running agent answers this call; ask one, without --log"
	noProxyLog = "an archive does not have the logs of the proxies; `varve observe` shows the requests and DNS queries of its flow record"
	noFlows    = "this archive has no flow record; give one with --log-flows"
)

// archiveRefusals has the reason and the remedy for each call that needs the parts of a running node.
var archiveRefusals = map[string]string{
	varvev1connect.CertificateServiceCreateProcedure:      onlyRead,
	varvev1connect.ClusterServiceCreateTokenProcedure:     onlyRead,
	varvev1connect.ClusterServiceRevokeTokenProcedure:     onlyRead,
	varvev1connect.ClusterServiceRemoveNodeProcedure:      onlyRead,
	varvev1connect.ClusterServiceRotateCAProcedure:        onlyRead,
	varvev1connect.ClusterServiceFinishUpgradeProcedure:   onlyRead,
	varvev1connect.ClusterServiceRetireCAProcedure:        onlyRead,
	varvev1connect.ClusterServiceAddNodeRangeProcedure:    onlyRead,
	varvev1connect.ClusterServiceSpreadAddressesProcedure: onlyRead,
	varvev1connect.ClusterServiceHandOverProcedure:        onlyRead,
	varvev1connect.ClusterMeshServiceInviteProcedure:      onlyRead,
	varvev1connect.ClusterMeshServiceConnectProcedure:     onlyRead,
	varvev1connect.ClusterMeshServiceDisconnectProcedure:  onlyRead,
	varvev1connect.ClusterMeshServiceExportProcedure:      onlyRead,
	varvev1connect.ObjectServiceApplyProcedure:            onlyRead,
	varvev1connect.LogServiceRecordBackupProcedure:        onlyRead,
	varvev1connect.LogServiceConfirmBackupProcedure:       onlyRead,
	varvev1connect.LogServiceBackupKeysProcedure:          "only a running voter has the keys; ask one, without --log",
	varvev1connect.ClusterServiceUpgradeProcedure:         onlyAgents,
	varvev1connect.ClusterServiceCompareProcedure:         onlyAgents,
	varvev1connect.AgentServiceOpenPageProcedure:          "only a running agent serves a web UI for links; `varve ui` shows an archive",
	varvev1connect.ClusterMeshServiceDescribeProcedure: "the log does not have the certificate of the cluster's CA; " +
		"ask an agent, without --log",
	varvev1connect.FQDNServiceReadQuestionsProcedure:    noProxyLog,
	varvev1connect.HTTPServiceReadRequestsProcedure:     noProxyLog,
	varvev1connect.FlowServiceReadAllQuestionsProcedure: noProxyLog,
	varvev1connect.FlowServiceReadAllRequestsProcedure:  noProxyLog,
}

// missingInArchives has the reasons for services that an archive may have no handler for. The default is onlyAgents.
var missingInArchives = map[string]string{"/" + observerconnect.ObserverName: noFlows, "/" + peerconnect.PeerName: noFlows}

// RefuseInArchive says why an archive cannot answer a call, and passes all other calls to mux.
func RefuseInArchive(mux *http.ServeMux) http.Handler {
	writer := connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		why := archiveRefusals[r.URL.Path]
		if _, pattern := mux.Handler(r); pattern == "" {
			why = cmp.Or(missingInArchives[path.Dir(r.URL.Path)], onlyAgents)
		}
		if why == "" {
			mux.ServeHTTP(w, r)
			return
		}
		_ = writer.Write(w, r, apierr.FailedPrecondition("%s", why)) // the client is gone
	})
}
