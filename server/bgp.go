package server

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/bgp/plan"
	"github.com/varve-net/varve/log/eventpb"
)

// Speaker gives access to the node's BGP speaker.
type Speaker interface {
	// Peers returns the sessions, and what is wrong with them.
	Peers(context.Context) *varvev1.ListBGPPeersResponse
	// MarkSent sets the field Sent of the node's current routes.
	MarkSent(context.Context, []*varvev1.BGPRoute) error
}

// bgpWarning returns the warning about policies for nodes in a cluster that has BGP.
func bgpWarning(view fsm.View, source string) []*varvev1.PolicyWarning {
	for o := range view.EdgeObjects(eventpb.EdgeKind_BGP_CLUSTER) {
		return []*varvev1.PolicyWarning{{
			Source: source, Path: "nodeSelector", Problem: "policies for nodes also apply to the BGP sessions of " + o.String(),
			Remedy: "allow TCP port 179 to the routers, and for BFD UDP port 3784 in both directions",
		}}
	}
	return nil
}

type bgpService struct{ *Server }

func (s bgpService) ListPeers(ctx context.Context, _ *connect.Request[varvev1.ListBGPPeersRequest]) (*connect.Response[varvev1.ListBGPPeersResponse], error) {
	if s.Speaker == nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("only a running agent knows its sessions; `varve bgp routes` works without one"))
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	return connect.NewResponse(s.Speaker.Peers(ctx)), nil
}

func (s bgpService) ListRoutes(ctx context.Context, req *connect.Request[varvev1.ListBGPRoutesRequest]) (*connect.Response[varvev1.ListBGPRoutesResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	node := cmp.Or(req.Msg.Node, s.Node)
	if _, ok := c.view.Node(node); !ok {
		return nil, notFound("node %s does not exist%s; `varve node list` shows what does%s", node, c.atSuffix(), nearNodes(c.view, node))
	}
	p := plan.Of(c.view, node)
	resp := &varvev1.ListBGPRoutesResponse{Node: node, Revision: uint64(c.view.Revision()), At: c.at, Problems: p.Problems()}
	for _, r := range p.Routes() {
		pb := &varvev1.BGPRoute{
			Instance: r.Instance, Peer: r.Peer, Prefix: r.Prefix.String(), Services: r.Services,
			Communities: strings.Fields(r.Communities), LargeCommunities: strings.Fields(r.LargeCommunities),
		}
		if r.HasPreference {
			pb.LocalPreference = &r.LocalPreference
		}
		resp.Routes = append(resp.Routes, pb)
	}
	if c.isCurrent() && node == s.Node && s.Speaker != nil && len(resp.Routes) > 0 {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		if err := s.Speaker.MarkSent(ctx, resp.Routes); err != nil {
			resp.Problems = append(resp.Problems, err.Error())
		}
	}
	return connect.NewResponse(resp), nil
}
