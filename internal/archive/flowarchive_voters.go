package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
)

// callTimeout limits a call to a voter. The voter has shorter limits for each request to the archive.
const callTimeout = 5 * time.Minute

// voters is the archive as a worker reaches it, which needs no credentials.
type voters struct{ peers *member.Peers }

var _ FlowStore = voters{}

// peerMethod is a call between nodes.
type peerMethod[Q, A any] = func(varvev1connect.PeerServiceClient, context.Context, *connect.Request[Q]) (*connect.Response[A], error)

// ask tries the voters in a random order, which spreads the work among them.
func ask[Q, A any](ctx context.Context, v voters, method peerMethod[Q, A], request *Q) (*A, error) {
	all, failed := v.peers.Voters(), errors.New("this node knows no voter")
	for _, i := range rand.Perm(len(all)) {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		answer, err := method(v.peers.Node(all[i].ID), limited, connect.NewRequest(request))
		cancel()
		switch {
		case err == nil:
			return answer.Msg, nil
		case connect.CodeOf(err) == connect.CodeNotFound:
			return nil, fs.ErrNotExist
		case connect.CodeOf(err) == connect.CodeUnimplemented:
			err = errors.New("its agent is too old to archive flows; upgrade it")
		}
		failed = fmt.Errorf("voter %s: %s", all[i].Name, err.Error()) // its code must not pass for that of this node
	}
	return nil, failed
}

func (v voters) List(ctx context.Context, node string) (map[string]int64, error) {
	answer, err := ask(ctx, v, varvev1connect.PeerServiceClient.ListArchivedFlows, &varvev1.ListArchivedFlowsRequest{Node: node})
	return answer.GetSizes(), err
}

func (v voters) Get(ctx context.Context, node, name string) ([]byte, error) {
	answer, err := ask(ctx, v, varvev1connect.PeerServiceClient.GetArchivedFlows, &varvev1.GetArchivedFlowsRequest{Node: node, Name: name})
	return answer.GetData(), err
}

// Add sends no name, since the voter takes it from the certificate.
func (v voters) Add(ctx context.Context, _ string, summary []byte) (FlowSpan, error) {
	answer, err := ask(ctx, v, varvev1connect.PeerServiceClient.ArchiveFlows, &varvev1.ArchiveFlowsRequest{Summary: summary})
	return FlowSpan{FromNS: answer.GetBeginUnixNs(), ToNS: answer.GetEndUnixNs()}, err
}
