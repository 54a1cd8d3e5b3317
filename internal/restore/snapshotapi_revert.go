package restore

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/log"
)

// maxReverted limits the revisions of one revert. Each needs two earlier states.
const maxReverted = 1000

// Revert implements SnapshotService.
func (s *SnapshotService) Revert(
	ctx context.Context, req *connect.Request[varvev1.RevertRequest],
) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	asked := req.Msg.Revisions
	if len(asked) == 0 || req.Msg.Revision != 0 {
		asked = append(asked, req.Msg.Revision)
	}
	if len(asked) > maxReverted {
		return nil, apierr.Invalid("revisions: %d, want at most %d; `varve snapshot restore --at` undoes all changes since a moment",
			len(asked), maxReverted)
	}
	if err := s.States.AwaitRevision(ctx, "revision", log.Revision(slices.Max(asked))); err != nil {
		return nil, err
	}
	have := s.Log.View()
	var revisions []log.Revision
	for _, r := range asked {
		if r == 0 || log.Revision(r) > have.Revision() {
			return nil, apierr.Invalid("revision: %d: want 1 to %d; `varve log tail` shows the newest events", r, have.Revision())
		}
		revisions = append(revisions, log.Revision(r))
	}
	attempt := attemptOf(req.Msg.RequestId,
		&varvev1.RevertRequest{Revisions: asked, Alone: req.Msg.Alone, Only: req.Msg.Only, KeepLater: req.Msg.KeepLater}, nil)
	if first, err := s.repeated(ctx, attempt); first != nil || err != nil {
		return first, err
	}
	what := restoreplan.Request{Revisions: revisions, Alone: req.Msg.Alone, Only: req.Msg.Only, KeepLater: req.Msg.KeepLater}
	revert, err := restoreplan.NewRevert(ctx, s.Past, have, what)
	if errors.Is(err, restoreplan.ErrRefused) {
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	if revert.OfRestore {
		if err := access.MayRestore(ctx, req.Msg.DryRun); err != nil {
			return nil, err
		}
	}
	resp, err := s.carryOut(ctx, restoration{
		attempt: attempt,
		have:    have,
		want:    revert.Before,
		plan:    restoreplan.NewPlan(have, revert.Changes, restoreplan.Options{Kubernetes: s.Workloads != nil || recorded.Log(have)}),
		reverts: revert.Last,
		partial: revert.Partial,
		vouched: "the log",
		dryRun:  req.Msg.DryRun,
	})
	if err != nil {
		return nil, err
	}
	for _, x := range revert.Stay {
		resp.Msg.LeftOut = append(resp.Msg.LeftOut, &varvev1.LeftOutStream{Stream: x[0], Reason: x[1]})
	}
	return resp, nil
}
