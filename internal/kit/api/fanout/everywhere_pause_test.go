package fanout

import (
	"context"
	"errors"
	"net/http/httptrace"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// pausingNode loses the connection of its first calls.
type pausingNode struct {
	varvev1connect.PeerServiceClient
	lose int
	// accepts says that each call gets a connection first.
	accepts bool
}

func (n *pausingNode) InForce(
	ctx context.Context, _ *connect.Request[varvev1.InForceRequest],
) (*connect.Response[varvev1.InForceResponse], error) {
	if trace := httptrace.ContextClientTrace(ctx); trace != nil && n.accepts {
		trace.GotConn(httptrace.GotConnInfo{})
	}
	if n.lose > 0 {
		n.lose--
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("http2: client connection lost"))
	}
	return connect.NewResponse(new(varvev1.InForceResponse)), nil
}

func TestOneLostConnectionIsNoDeadNode(t *testing.T) {
	if err := inForceAt(t.Context(), &pausingNode{lose: 1}, 5, ReachTimeout); err != nil {
		t.Error(err)
	}
	if err := inForceAt(t.Context(), &pausingNode{lose: 2}, 5, ReachTimeout); err == nil {
		t.Error("a node that stays away has confirmed")
	}
}

func TestAStartingNodeIsWaitedFor(t *testing.T) {
	if err := inForceAt(t.Context(), &pausingNode{lose: 7, accepts: true}, 5, ReachTimeout); err != nil {
		t.Error(err)
	}
}
