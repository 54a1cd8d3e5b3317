package nodes

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/socket"
)

// failingRemoval ends each removal with an error.
type failingRemoval struct {
	varvev1connect.ClusterServiceClient
	err   error
	calls int
}

func (f *failingRemoval) RemoveNode(
	context.Context, *connect.Request[varvev1.RemoveNodeRequest],
) (*connect.Response[varvev1.RemoveNodeResponse], error) {
	f.calls++
	return nil, f.err
}

// restartingNodes gives no answer at first, then an old one, and then the present.
type restartingNodes struct {
	varvev1connect.NodeServiceClient
	present *varvev1.Node
	calls   int
}

func (n *restartingNodes) List(
	context.Context, *connect.Request[varvev1.ListNodesRequest],
) (*connect.Response[varvev1.ListNodesResponse], error) {
	n.calls++
	node := n.present
	switch n.calls {
	case 1:
		return nil, errors.New("connection refused")
	case 2:
		node = &varvev1.Node{Name: "n3", Revision: 3}
	}
	other := &varvev1.Node{Name: "n2", Left: true, Revision: 20}
	return connect.NewResponse(&varvev1.ListNodesResponse{Nodes: []*varvev1.Node{other, node}}), nil
}

func TestRemovalThatRestartsTheAgent(t *testing.T) {
	stopping := connect.NewWireError(connect.CodeUnavailable, errors.New(socket.Stopping))
	refused := connect.NewWireError(connect.CodePermissionDenied, errors.New("only an admin may"))
	unchanged := connect.NewWireError(connect.CodeUnavailable, errors.New("nothing was changed"))
	unchanged.Meta().Set(socket.UnchangedHeader, "true")
	noAgent := connect.NewError(connect.CodeUnavailable, errors.New("connection refused"))
	left, member := &varvev1.Node{Name: "n3", Left: true, Revision: 31}, &varvev1.Node{Name: "n3", Revision: 3}
	for _, tt := range []struct {
		name         string
		err, wantErr error
		present      *varvev1.Node
	}{
		{"recorded", stopping, nil, left},
		{"not recorded", stopping, stopping, member},
		{"refused", refused, refused, left},
		{"not tried", unchanged, unchanged, left},
		{"no agent", noAgent, noAgent, left},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := &failingRemoval{err: tt.err}
			r := remover{&api.Client{Cluster: cluster, Nodes: &restartingNodes{present: tt.present}}}
			resp, err := r.remove(t.Context(), connect.NewRequest(&varvev1.RemoveNodeRequest{Name: "n3"}))
			if !errors.Is(err, tt.wantErr) || cluster.calls != 1 {
				t.Fatalf("%s: got %v after %d calls, want %v after one", tt.name, err, cluster.calls, tt.wantErr)
			}
			if err == nil && resp.Msg.Revision != left.Revision {
				t.Errorf("%s: got revision %d, want %d", tt.name, resp.Msg.Revision, left.Revision)
			}
		})
	}
}
