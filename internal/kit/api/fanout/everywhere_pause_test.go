package fanout

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// pausingNode loses the connection of its first calls.
type pausingNode struct {
	varvev1connect.PeerServiceClient
	lose int
}

func (n *pausingNode) InForce(
	context.Context, *connect.Request[varvev1.InForceRequest],
) (*connect.Response[varvev1.InForceResponse], error) {
	if n.lose > 0 {
		n.lose--
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("http2: client connection lost"))
	}
	return connect.NewResponse(new(varvev1.InForceResponse)), nil
}

func TestOneLostConnectionIsNoDeadNode(t *testing.T) {
	if err := inForceAt(t.Context(), &pausingNode{lose: 1}, 5); err != nil {
		t.Error(err)
	}
	if err := inForceAt(t.Context(), &pausingNode{lose: 2}, 5); err == nil {
		t.Error("a node that stays away has confirmed")
	}
}
