package restore

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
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
	revisions, err := AwaitRevisions(ctx, s.States, s.Log.View, asked)
	if err != nil {
		return nil, err
	}
	have := s.Log.View()
	attempt := attemptOf(req.Msg.RequestId,
		&varvev1.RevertRequest{Revisions: asked, Alone: req.Msg.Alone, Only: req.Msg.Only, KeepLater: req.Msg.KeepLater}, nil)
	if first, err := s.repeated(ctx, attempt); first != nil || err != nil {
		return first, err
	}
	what := restoreplan.Request{Revisions: revisions, Alone: req.Msg.Alone, Only: req.Msg.Only, KeepLater: req.Msg.KeepLater}
	revert, err := PlanRevert(ctx, s.Past, have, what, s.Workloads != nil)
	if err != nil {
		return nil, RevertError(ctx, err)
	}
	var streams []string
	for _, c := range revert.Plan.Changes {
		streams = append(streams, c.Object().Stream)
	}
	later, err := ChangesSince(ctx, s.States, req.Msg.SeenRevision, have, streams)
	if err != nil {
		return nil, err
	}
	if len(later) > 0 {
		return nil, apierr.ChangedSince(later[0].Object().Stream, req.Msg.SeenRevision)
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
		plan:    revert.Plan,
		reverts: revert.Last,
		partial: revert.Partial,
		vouched: "the log",
		dryRun:  req.Msg.DryRun,
	})
	if err != nil {
		return nil, err
	}
	resp.Msg.KubernetesPatches = revert.Patches
	resp.Msg.LeftOut = revert.LeftOut
	return resp, nil
}

// AwaitRevisions checks the revisions of a revert, and waits until this node has them.
func AwaitRevisions(ctx context.Context, reader *states.Reader, view func() fsm.View, asked []uint64) ([]log.Revision, error) {
	if len(asked) == 0 || len(asked) > maxReverted {
		return nil, apierr.Invalid("revisions: %d, want at most %d, and at least one; `varve snapshot restore --at` undoes all changes "+
			"since a moment", len(asked), maxReverted)
	}
	if err := reader.AwaitRevision(ctx, "revision", log.Revision(slices.Max(asked))); err != nil {
		return nil, err
	}
	newest := view().Revision()
	var revisions []log.Revision
	for _, r := range asked {
		if r == 0 || log.Revision(r) > newest {
			return nil, apierr.Invalid("revision: %d: want 1 to %d; `varve log tail` shows the newest events", r, newest)
		}
		revisions = append(revisions, log.Revision(r))
	}
	return revisions, nil
}

// RevertError returns the API's error for one of [PlanRevert].
func RevertError(ctx context.Context, err error) error {
	if errors.Is(err, restoreplan.ErrRefused) {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	return apierr.FromPast(ctx, err)
}

// PlannedRevert is a revert, divided between the log and Kubernetes.
type PlannedRevert struct {
	*restoreplan.Revert
	Plan *Plan
	KubernetesChanges
}

// PlanRevert returns what undoes some events. orchestrated says that the agents follow Kubernetes.
func PlanRevert(ctx context.Context, past Past, have fsm.View, req RevertRequest, orchestrated bool) (*PlannedRevert, error) {
	revert, err := restoreplan.NewRevert(ctx, past, have, req)
	if err != nil {
		return nil, err
	}
	out := &PlannedRevert{Revert: revert}
	out.Plan = restoreplan.NewPlan(have, revert.Changes, restoreplan.Options{Kubernetes: orchestrated || recorded.Log(have)})
	out.KubernetesChanges, err = kubernetesChanges(ctx, past, out.Plan, revert.Before, revert.Revisions)
	out.LeftOut = append(leftOutOf(out.Plan), out.LeftOut...)
	for _, x := range revert.Stay {
		out.LeftOut = append(out.LeftOut, &varvev1.LeftOutStream{Stream: x[0], Reason: x[1]})
	}
	return out, err
}
