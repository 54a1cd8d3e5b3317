package status

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/access"
)

// OpenPage implements AgentService.
func (s *AgentService) OpenPage(
	ctx context.Context, req *connect.Request[varvev1.OpenPageRequest],
) (*connect.Response[varvev1.OpenPageResponse], error) {
	if s.Page == nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition,
			errors.New("this node does not serve the page: start its agent with --ui-serve-addr, or run `varve ui` on your own machine"))
	}
	p, ok := access.PeerFrom(ctx)
	if !ok {
		return nil, access.ErrUnidentified
	}
	if req.Msg.AllowChanges {
		if err := s.Access.Permit(p.Actor, varvev1connect.PolicyServiceApplyProcedure); err != nil {
			return nil, err
		}
	}
	return connect.NewResponse(&varvev1.OpenPageResponse{Url: s.Page(s.HandlerFor(p), req.Msg.AllowChanges)}), nil
}
