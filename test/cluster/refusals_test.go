package cluster

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// explainsDenial waits until the client's node explains the request that reachesOnlyPublic is denied, although only
// the server's node may have seen the denial.
func (w *testCluster) explainsDenial(from, api *container) {
	w.Helper()
	w.Eventually("the page explains the denied request", func(ctx context.Context) error {
		got, err := from.node.Client.Traffic.Explain(ctx, connect.NewRequest(&varvev1.ExplainTrafficRequest{
			From: "default/" + from.name, To: "default/" + api.name, Port: "8080/tcp", Seconds: 3600,
		}))
		if err == nil && (got.Msg.Refusal.GetText() != "GET api/secret" || got.Msg.Why.GetOutcome() != "denied") {
			err = fmt.Errorf("it says %v", got.Msg)
		}
		return err
	})
}
