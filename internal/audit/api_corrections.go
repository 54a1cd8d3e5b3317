package audit

import (
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/upgrades"
	"github.com/varve-net/varve/verdict/finding"
)

// listedChanges limits the connections that are listed for a missing correction.
const listedChanges = 20

// Corrections implements AuditService.
func (s *APIService) Corrections(
	ctx context.Context, req *connect.Request[varvev1.CorrectionsRequest],
) (*connect.Response[varvev1.CorrectionsResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.CorrectionsResponse{Revision: uint64(c.View.Revision()), At: c.At}
	for _, x := range fsm.Corrections() {
		changes, err := upgrades.ImpactOf(ctx, c.View, x, listedChanges)
		if err != nil {
			return nil, err
		}
		resp.Corrections = append(resp.Corrections, &varvev1.Correction{
			Name: x.String(), Rule: x.Rule(), Since: uint64(c.View.CorrectedAt(x)), Changes: finding.Strings(changes...),
		})
	}
	return connect.NewResponse(resp), nil
}
