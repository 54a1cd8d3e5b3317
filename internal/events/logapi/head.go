package logapi

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/convert"
)

var errNoSigner = errors.New("an archive cannot sign: ask the agent, without --log")

// Head implements LogService.
func (s *Service) Head(ctx context.Context, _ *connect.Request[varvev1.HeadRequest]) (*connect.Response[varvev1.SignedHead], error) {
	if s.Signer == nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition, errNoSigner)
	}
	s.States.AwaitEnforced(ctx)
	h, err := s.Signer.Head(ctx)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(convert.Head(h)), nil
}
