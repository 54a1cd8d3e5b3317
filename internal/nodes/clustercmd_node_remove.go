package nodes

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// restartWait is how long an agent may need to restart, and to learn of a removal.
	restartWait = 20 * time.Second
	restartPoll = 250 * time.Millisecond
)

// remover removes nodes. The agent that it asks may get the vote of a removed node, and restart before it has answered.
type remover struct{ *api.Client }

// remove looks up the result if the agent cannot tell it. It never repeats the call, since the node may have joined again.
func (r remover) remove(
	ctx context.Context, req *connect.Request[varvev1.RemoveNodeRequest],
) (*connect.Response[varvev1.RemoveNodeResponse], error) {
	resp, err := r.Cluster.RemoveNode(ctx, req)
	if !mayBeRecorded(err) {
		return resp, err
	}
	ctx, cancel := context.WithTimeout(ctx, restartWait)
	defer cancel()
	for timing.Sleep(ctx, restartPoll) {
		if revision, ok := r.leftAt(ctx, req.Msg.Name); ok {
			return connect.NewResponse(&varvev1.RemoveNodeResponse{Revision: revision}), nil
		}
	}
	return nil, err
}

// mayBeRecorded reports whether an agent has ended a change without knowing its result.
func mayBeRecorded(err error) bool {
	var failure *connect.Error
	if !errors.As(err, &failure) || !connect.IsWireError(err) {
		return false
	}
	return failure.Code() == connect.CodeUnavailable && failure.Meta().Get(socket.UnchangedHeader) == ""
}

// leftAt returns the revision that has removed a node, if the agent answers and knows of one.
func (r remover) leftAt(ctx context.Context, name string) (revision uint64, ok bool) {
	resp, err := r.Nodes.List(ctx, connect.NewRequest(new(varvev1.ListNodesRequest)))
	if err != nil {
		return 0, false
	}
	for _, n := range resp.Msg.Nodes {
		if n.Name == name && n.Left {
			return n.Revision, true
		}
	}
	return 0, false
}
