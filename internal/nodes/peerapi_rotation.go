package nodes

import (
	"bytes"
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// ShareCA implements PeerService. The log says which CA is the new one, so the caller cannot choose it.
func (s *PeerService) ShareCA(
	_ context.Context, req *connect.Request[varvev1.ShareCARequest],
) (*connect.Response[varvev1.ShareCAResponse], error) {
	next, err := trust.ParseAuthority(req.Msg.Authority)
	if err != nil {
		return nil, apierr.Invalid("authority: %v", err)
	}
	rotator := s.Members.Rotator
	if s.Authority == nil || rotator == nil || !bytes.Equal(rotator.Rotation().New, next.Certificate()) {
		return nil, apierr.FailedPrecondition("this node does not vote, or its log does not name this CA")
	}
	if err := rotator.Sync(next); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ShareCAResponse{}), nil
}

// observeCertificate is [member.Rotator.Observe] for the caller of a report.
func (s *PeerService) observeCertificate(ctx context.Context, id string) (old bool, err error) {
	p, ok := access.PeerFrom(ctx)
	if !ok || s.Members.Rotator == nil {
		return false, nil
	}
	old, err = s.Members.Rotator.Observe(id, p.Shown)
	if err != nil {
		refusal := connect.NewError(connect.CodeUnauthenticated, err)
		refusal.Meta().Set("Connection", "close") // the node may have used a connection from before its renewal
		return old, refusal
	}
	return old, nil
}
