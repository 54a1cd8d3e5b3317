package logcmd

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// followAnswer is how long `varve log follow` waits for the status of a server. The checks of a sick node take 6 s.
const followAnswer = 10 * time.Second

// logServer is a node from which `varve log follow` can get the log.
type logServer struct {
	client *api.Client
	status *varvev1.StatusResponse // its last answer
}

// newestServer returns the first server with the newest epoch and revision. Its client is nil if none answers.
// silent has the errors of those that do not.
func newestServer(ctx context.Context, all []*api.Client) (newest logServer, silent error) {
	ctx, cancel := context.WithTimeout(ctx, followAnswer)
	defer cancel()
	answers, errs := make([]logServer, len(all)), make([]error, len(all))
	var asking sync.WaitGroup
	for i, c := range all {
		asking.Go(func() {
			var r *connect.Response[varvev1.StatusResponse]
			if r, errs[i] = c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{})); errs[i] == nil {
				answers[i] = logServer{c, r.Msg}
			}
		})
	}
	asking.Wait()
	for _, s := range answers {
		position := func(s logServer) []uint64 { return []uint64{s.status.Epoch, s.status.Revision} }
		if s.client != nil && (newest.client == nil || slices.Compare(position(s), position(newest)) > 0) {
			newest = s
		}
	}
	return newest, errors.Join(errs...)
}
