package nodes

import (
	"cmp"
	"context"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/encryption"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/projections/ipsec"
)

// ClusterNodes implements NodeService.
type ClusterNodes struct {
	Cluster *ClusterService
	Node    string
	Members *membership.Node // nil for an archive
	States  *states.Reader
}

// List implements NodeService.
func (s *ClusterNodes) List(
	ctx context.Context, req *connect.Request[varvev1.ListNodesRequest],
) (*connect.Response[varvev1.ListNodesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ListNodesResponse{Nodes: convert.Nodes(c.View), Revision: uint64(c.View.Revision()), At: c.At}
	if s.Members == nil || req.Msg.At != "" {
		return connect.NewResponse(out), nil
	}
	now, err := s.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil {
		return nil, err
	}
	for _, n := range out.Nodes {
		if i := slices.IndexFunc(now.Msg.Nodes, func(x *varvev1.ClusterNode) bool { return x.Name == n.Name }); i >= 0 {
			n.Now = now.Msg.Nodes[i]
		}
	}
	return connect.NewResponse(out), nil
}

// Encryption implements varvev1connect.NodeServiceHandler.
func (s *ClusterNodes) Encryption(
	ctx context.Context, req *connect.Request[varvev1.EncryptionRequest],
) (*connect.Response[varvev1.EncryptionResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(req.Msg.Node, s.Node)
	pairs, ok := ipsec.Pairs(c.View, name)
	if !ok {
		return nil, apierr.NotFound("node %.80q does not exist; see `varve node list`%s", name, apierr.NodeHint(c.View, name))
	}
	out := &varvev1.EncryptionResponse{Node: name, Revision: uint64(c.View.Revision()), At: c.At}
	me, _ := c.View.Node(name)
	out.Exempt = encryption.Exempt(c.View, me)
	foreign := encryption.Foreign(c.View)
	for _, p := range pairs {
		if containers := slices.Concat(foreign[name], foreign[p.Peer]); p.Problem == "" && len(containers) > 0 {
			p.Problem = encryption.ForeignText(containers)
		}
		out.Peers = append(out.Peers, &varvev1.EncryptedPeer{
			Node: p.Peer, Sends: uint32(p.Sends), Receives: uint32(p.Receives), SinceUnixNs: p.SinceNS, Problem: p.Problem,
			SendsByCertificate: p.SendsByCertificate, ReceivesByCertificate: p.ReceivesByCertificate,
		})
	}
	return connect.NewResponse(out), nil
}
