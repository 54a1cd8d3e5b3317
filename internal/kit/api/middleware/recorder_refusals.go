package middleware

import (
	"cmp"
	"net/http"
	"path"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// NoDatapath is why a recorder refuses calls about the kernel.
const NoDatapath = "this is a recorder, which has no datapath; `varve observe` shows the flows that Hubble has reported"

const noMesh = "this is a recorder, which has no datapath to connect; `varve log follow` keeps a copy of its log"

const onlyItself = "this is a recorder: no agent can join its log, and its nodes are those of Kubernetes"

// recorderRefusals has the reason for each call, or each whole service, that needs an agent.
var recorderRefusals = map[string]string{
	"/" + varvev1connect.DatapathServiceName:              NoDatapath,
	"/" + varvev1connect.BGPServiceName:                   NoDatapath,
	varvev1connect.FQDNServiceReadQuestionsProcedure:      NoDatapath,
	varvev1connect.HTTPServiceReadRequestsProcedure:       NoDatapath,
	varvev1connect.FlowServiceReadAllQuestionsProcedure:   NoDatapath,
	varvev1connect.FlowServiceReadAllRequestsProcedure:    NoDatapath,
	varvev1connect.ClusterServiceSpreadAddressesProcedure: NoDatapath,
	varvev1connect.ClusterMeshServiceInviteProcedure:      noMesh,
	varvev1connect.ClusterMeshServiceConnectProcedure:     noMesh,
	varvev1connect.ClusterServiceCreateTokenProcedure:     onlyItself,
	varvev1connect.ClusterServiceRemoveNodeProcedure:      onlyItself,
	varvev1connect.ClusterServiceAddNodeRangeProcedure:    onlyItself,
}

// RefuseInRecorder says why a recorder cannot answer a call, and passes all other calls to next.
func RefuseInRecorder(next http.Handler) http.Handler {
	writer := connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		why := cmp.Or(recorderRefusals[r.URL.Path], recorderRefusals[path.Dir(r.URL.Path)])
		if why == "" {
			next.ServeHTTP(w, r)
			return
		}
		_ = writer.Write(w, r, apierr.FailedPrecondition("%s", why)) // the client is gone
	})
}
