package endpoint

import (
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/policy"
)

// IdentityService has the handlers of varve.v1.IdentityService.
type IdentityService struct {
	States *states.Reader
}

// List implements IdentityService.
func (s *IdentityService) List(
	ctx context.Context, req *connect.Request[varvev1.ListIdentitiesRequest],
) (*connect.Response[varvev1.ListIdentitiesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListIdentitiesResponse{Revision: uint64(c.View.Revision()), At: c.At}
	if req.Msg.Reserved {
		for id := abi.IdentityHost; id <= abi.IdentityWorldIPv6; id++ {
			resp.Identities = append(resp.Identities, &varvev1.Identity{Id: id, Labels: policy.ReservedLabels(id).Strings()})
		}
	}
	resp.Identities = append(resp.Identities, convert.Identities(c.View)...)
	return connect.NewResponse(resp), nil
}
