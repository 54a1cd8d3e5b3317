package archive

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
)

// copyTimeout limits a call about a voter's copies.
const copyTimeout = 20 * time.Second

// holder is the copies of another voter.
type holder struct {
	peers *member.Peers
	voter member.Peer
}

var _ CopyHolder = holder{}

func sortedVoters(peers *member.Peers) []member.Peer {
	return slices.SortedFunc(slices.Values(peers.Voters()), func(x, y member.Peer) int { return cmp.Compare(x.ID, y.ID) })
}

func call[Q, A any](ctx context.Context, h holder, method peerMethod[Q, A], request *Q) (*A, error) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	answer, err := method(h.peers.Node(h.voter.ID), ctx, connect.NewRequest(request))
	switch {
	case err == nil:
		return answer.Msg, nil
	case connect.CodeOf(err) == connect.CodeFailedPrecondition, connect.CodeOf(err) == connect.CodeUnimplemented:
		return nil, fmt.Errorf("voter %s %w; upgrade it, and give all agents the same --archive", h.voter.Name, ErrNoCopies)
	}
	return nil, fmt.Errorf("voter %s: %s", h.voter.Name, err.Error()) // its code must not pass for that of this node
}

func (h holder) Nodes(ctx context.Context) ([]string, error) {
	names, err := h.List(ctx, "")
	return slices.Collect(maps.Keys(names)), err
}

func (h holder) List(ctx context.Context, node string) (map[string]int64, error) {
	request := &varvev1.ListArchivedFlowsRequest{Node: node, Copies: true}
	answer, err := call(ctx, h, varvev1connect.PeerServiceClient.ListArchivedFlows, request)
	return answer.GetSizes(), err
}

func (h holder) Get(ctx context.Context, node, name string) ([]byte, error) {
	request := &varvev1.GetArchivedFlowsRequest{Node: node, Name: name, Copies: true}
	answer, err := call(ctx, h, varvev1connect.PeerServiceClient.GetArchivedFlows, request)
	return answer.GetData(), err
}

// AddAfter sends no name, since the voter takes it from the certificate.
func (h holder) AddAfter(ctx context.Context, _ string, afterNS int64, summary []byte) (FlowSpan, error) {
	request := &varvev1.ArchiveFlowsRequest{Summary: summary, AfterUnixNs: afterNS, Copies: true}
	answer, err := call(ctx, h, varvev1connect.PeerServiceClient.ArchiveFlows, request)
	return FlowSpan{FromNS: answer.GetBeginUnixNs(), ToNS: answer.GetEndUnixNs()}, err
}
