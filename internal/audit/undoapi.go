package audit

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
)

// UndoService has the handler of varve.v1.UndoService (ADR 170).
type UndoService struct {
	*Auditor
	Records restore.Past
	States  *states.Reader
	View    func() fsm.View
	// Orchestrated says that the agents follow Kubernetes.
	Orchestrated bool
}

// undoing is a plan that is being made.
type undoing struct {
	*UndoService
	now   fsm.View
	state *trial.State // without the changes that the plan has so far
	plan  *varvev1.UndoPlan
	// namespaces are those in which something changes.
	namespaces map[string]bool
	reverted   []string // the streams of plan.Revert
}

// Plan implements UndoService.
func (s *UndoService) Plan(
	ctx context.Context, req *connect.Request[varvev1.PlanUndoRequest],
) (*connect.Response[varvev1.UndoPlan], error) {
	revisions, err := restore.AwaitRevisions(ctx, s.States, s.View, req.Msg.Revisions)
	if err != nil {
		return nil, err
	}
	plan, err := s.plan(ctx, s.View(), revisions, req.Msg)
	if apierr.As(err) != nil {
		return nil, err
	}
	if err != nil {
		return nil, restore.RevertError(ctx, err)
	}
	return connect.NewResponse(plan), nil
}

// checkSeen returns an error if a step of a plan would fail with a seen_revision.
func (u *undoing) checkSeen(ctx context.Context, seen uint64) error {
	later, err := restore.ChangesSince(ctx, u.States, seen, u.now, u.reverted)
	if err != nil {
		return err
	}
	if len(later) > 0 {
		return apierr.ChangedSince(later[0].Object().Stream, seen)
	}
	for _, step := range u.plan.Endpoints {
		e, ok := u.now.Endpoint(fsm.EndpointRef{Namespace: step.Namespace, Name: step.Name})
		if ok && seen != 0 && uint64(e.Revision) > seen {
			return apierr.ChangedSince(endpointStreams+e.Ref.String(), seen)
		}
	}
	return nil
}

func (s *UndoService) plan(
	ctx context.Context, now fsm.View, revisions []log.Revision, req *varvev1.PlanUndoRequest,
) (*varvev1.UndoPlan, error) {
	u := s.newUndoing(now)
	after, err := u.undo(ctx, slices.Compact(slices.Sorted(slices.Values(revisions))), req)
	if err != nil {
		return nil, err
	}
	if err := u.checkSeen(ctx, req.SeenRevision); err != nil {
		return nil, err
	}
	effect, err := CompareEffects(ctx, now, after)
	u.plan.Effect = effectProto(effect)
	return u.plan, err
}

// StateAfter returns the state that `varve undo` of one revision would give. The error is [restore.ErrRefused] if the command
// would refuse, or would leave a part out.
func (s *UndoService) StateAfter(ctx context.Context, now fsm.View, revision log.Revision) (fsm.View, error) {
	u := s.newUndoing(now)
	after, err := u.undo(ctx, []log.Revision{revision}, new(varvev1.PlanUndoRequest))
	if err == nil && len(u.plan.LeftOut) > 0 {
		err = fmt.Errorf("%w: %s: %s", restore.ErrRefused, u.plan.LeftOut[0].Stream, u.plan.LeftOut[0].Reason)
	}
	return after, err
}

func (s *UndoService) newUndoing(now fsm.View) *undoing {
	return &undoing{
		UndoService: s,
		now:         now,
		state:       trial.New(now),
		plan:        &varvev1.UndoPlan{Revision: uint64(now.Revision())},
		namespaces:  map[string]bool{},
	}
}

func (u *undoing) addAll(ctx context.Context, revisions []log.Revision, req *varvev1.PlanUndoRequest) error {
	var ofPods []Event
	objects := restore.RevertRequest{Alone: req.Alone, Only: req.Only, KeepLater: true}
	for _, revision := range revisions {
		e, err := u.detailedEvent(ctx, revision)
		if err != nil {
			return err
		}
		u.plan.Events = append(u.plan.Events, EventProto(&e))
		if strings.HasPrefix(e.Stream, endpointStreams) && e.Rejected == "" {
			ofPods = append(ofPods, e)
		} else {
			objects.Revisions = append(objects.Revisions, revision)
		}
	}
	if err := u.addObjects(ctx, objects); err != nil {
		return err
	}
	return u.addPods(ctx, ofPods)
}

// addObjects adds the revert, and the patches for the objects of Kubernetes.
func (u *undoing) addObjects(ctx context.Context, req restore.RevertRequest) error {
	if len(req.Revisions) == 0 {
		return nil
	}
	revert, err := restore.PlanRevert(ctx, u.Records, u.now, req, u.Orchestrated)
	if err != nil {
		return err
	}
	u.plan.KubernetesPatches, u.plan.LeftOut = revert.Patches, revert.LeftOut
	changes := slices.Clone(revert.Plan.Changes)
	if len(changes) > 0 {
		u.plan.Revert = &varvev1.RevertRequest{Alone: req.Alone, Only: req.Only, KeepLater: true}
		for _, revision := range req.Revisions {
			u.plan.Revert.Revisions = append(u.plan.Revert.Revisions, uint64(revision))
		}
	}
	for _, c := range changes {
		u.reverted = append(u.reverted, c.Object().Stream)
		u.plan.Diff += restore.DiffObject(c.Object().Stream, c.From, c.To)
	}
	for _, c := range revert.Plan.ForKubernetes {
		if slices.ContainsFunc(revert.Patches, func(p *varvev1.KubernetesPatch) bool { return p.Stream == c.Object().Stream }) {
			changes = append(changes, c)
		}
	}
	if gone := deletedPods(revert.Before, u.now, changes); len(gone) > 0 {
		return fmt.Errorf("%w: it would bring back backends whose pods were deleted (%s); give the service backends that run",
			restore.ErrRefused, strings.Join(gone, ", "))
	}
	for _, c := range changes {
		u.namespaces[c.To.GetService().GetSet().GetRef().GetNamespace()] = true
	}
	if err := u.state.Undo(&trial.Change{Objects: changes}); err != nil {
		return fmt.Errorf("%w: the log would not take the result: %w", restore.ErrRefused, err)
	}
	return nil
}

// undo adds the steps for some revisions. It returns the state after Kubernetes has selected the backends again.
func (u *undoing) undo(ctx context.Context, revisions []log.Revision, req *varvev1.PlanUndoRequest) (fsm.View, error) {
	if err := u.addAll(ctx, revisions, req); err != nil {
		return fsm.View{}, err
	}
	services := map[fsm.ServiceRef]bool{}
	for x := range u.state.View().Services() {
		if u.namespaces[x.Ref.Namespace] {
			services[x.Ref] = true
		}
	}
	after, _, err := u.state.Settled(services, nil)
	return after, err
}
