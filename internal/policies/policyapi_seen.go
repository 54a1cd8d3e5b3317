package policies

import (
	"context"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/policy"
)

// conflicts returns the changes of some policies since the request's seen_revision. Except in a dry run, they are an error.
func (s *PolicyService) conflicts(
	ctx context.Context, req *varvev1.ApplyPolicyRequest, now fsm.View, policies []*policy.Policy,
) ([]*varvev1.PolicyConflict, error) {
	var streams []string
	refs := map[string]policy.Ref{}
	for _, p := range policies {
		streams = append(streams, p.Ref.Stream())
		refs[p.Ref.Stream()] = p.Ref
	}
	changes, err := restore.ChangesSince(ctx, s.States, req.SeenRevision, now, streams)
	if err != nil {
		return nil, err
	}
	if len(changes) > 0 && !req.DryRun {
		return nil, apierr.ChangedSince(changes[0].Object().Stream, req.SeenRevision)
	}
	var all []*varvev1.PolicyConflict
	for _, c := range changes {
		ref := refs[c.Object().Stream]
		conflict := &varvev1.PolicyConflict{Name: ref.String(), Diff: restore.DiffObject(ref.String(), c.From, c.To)}
		if p, ok := now.Policy(ref); ok {
			e, err := s.Auditor.Event(ctx, p.Revision)
			if err != nil {
				return nil, apierr.FromPast(ctx, err)
			}
			conflict.Revision, conflict.Actor, conflict.TimeUnixNs = uint64(p.Revision), e.Actor, e.TimeNS
		}
		all = append(all, conflict)
	}
	return all, nil
}

// expectedRevision returns the condition of a policy's event. With seen_revision, the policy must stay as
// [PolicyService.conflicts] has found it.
func expectedRevision(req *varvev1.ApplyPolicyRequest, found *varvev1.AppliedPolicy) *uint64 {
	if req.ExpectedRevision == nil && req.SeenRevision != 0 {
		return new(found.Revision)
	}
	return req.ExpectedRevision
}
