package bgp

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/states"
)

// This file implements BGPService, which lists sessions and routes.

// SpeakerReporter is the part of server.Speaker that this package calls.
type SpeakerReporter interface {
	Peers(context.Context) *varvev1.ListBGPPeersResponse
	MarkSent(context.Context, []*varvev1.BGPRoute) error
}

// Service implements BGPService.
type Service struct {
	Node    string
	Speaker SpeakerReporter // nil for an archive
	States  *states.Reader
}

// ListPeers implements BGPService.
func (s *Service) ListPeers(
	ctx context.Context, _ *connect.Request[varvev1.ListBGPPeersRequest],
) (*connect.Response[varvev1.ListBGPPeersResponse], error) {
	if s.Speaker == nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition,
			errors.New("only a running agent knows its sessions; `varve bgp routes` works without one"))
	}
	ctx, cancel := context.WithTimeout(ctx, health.Timeout)
	defer cancel()
	return connect.NewResponse(s.Speaker.Peers(ctx)), nil
}

// ListRoutes implements BGPService.
func (s *Service) ListRoutes(
	ctx context.Context, req *connect.Request[varvev1.ListBGPRoutesRequest],
) (*connect.Response[varvev1.ListBGPRoutesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	node := cmp.Or(req.Msg.Node, s.Node)
	if _, ok := c.View.Node(node); !ok {
		return nil, apierr.NotFound("node %s does not exist%s; `varve node list` shows what does%s",
			node, c.AtSuffix(), apierr.NodeHint(c.View, node))
	}
	p := plan.Of(c.View, node)
	resp := &varvev1.ListBGPRoutesResponse{Node: node, Revision: uint64(c.View.Revision()), At: c.At, Problems: p.Problems()}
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
	canAskSpeaker := c.IsCurrent() && node == s.Node && s.Speaker != nil
	if canAskSpeaker && len(resp.Routes) > 0 {
		ctx, cancel := context.WithTimeout(ctx, health.Timeout)
		defer cancel()
		if err := s.Speaker.MarkSent(ctx, resp.Routes); err != nil {
			resp.Problems = append(resp.Problems, err.Error())
		}
	}
	return connect.NewResponse(resp), nil
}
