package nodes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// RotateCA implements ClusterService.
func (s *ClusterService) RotateCA(
	ctx context.Context, req *connect.Request[varvev1.RotateCARequest],
) (*connect.Response[varvev1.RotateCAResponse], error) {
	if s.Authority == nil || s.Members.Rotator == nil {
		return nil, s.Access.NeedVoterError("this node does not vote, and cannot make a CA")
	}
	if err := s.Guard.ConfirmView(ctx); err != nil {
		return nil, err
	}
	if !s.rotating.TryLock() { // the Rotator keeps only one new CA
		return nil, apierr.FailedPrecondition("another call is beginning a rotation; see `varve cluster status`")
	}
	defer s.rotating.Unlock()
	rotator, known := s.Members.Rotator, uint64(s.Log.View().StreamRevision("cluster/ca"))
	if now := rotator.Rotation(); now.InProgress() && !req.Msg.Force {
		return nil, apierr.FailedPrecondition(
			"a rotation is under way since revision %d; end it with `varve cluster retire-ca`, or replace its new CA with --force", now.Began,
		)
	}
	next, err := trust.NewAuthority()
	if err == nil {
		err = rotator.Sync(next) // before the append, which may succeed without an answer
	}
	if err != nil {
		return nil, err
	}
	revision, err := s.appendRotation(ctx,
		&eventpb.Event{ExpectedRevision: &known, Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{
			OldCertificate: rotator.Credentials.Authority(), NewCertificate: next.Certificate(),
		}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RotateCAResponse{Revision: revision}), nil
}

// RetireCA implements ClusterService.
func (s *ClusterService) RetireCA(
	ctx context.Context, req *connect.Request[varvev1.RetireCARequest],
) (*connect.Response[varvev1.RetireCAResponse], error) {
	status, err := s.awaitRenewals(ctx)
	if err != nil {
		return nil, err
	}
	now := status.CaRotation
	switch who := strings.Join(now.GetDependents(), ", "); {
	case status.Partial:
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("no leader says who needs the old CA; `varve cluster status` says why"))
	case now == nil:
		return nil, apierr.FailedPrecondition("no rotation is under way; begin one with `varve cluster rotate-ca`")
	case !now.Quorum:
		return nil, apierr.FailedPrecondition(
			"the cluster would stop, because too few voters have the new CA; try again when they run. These need the old CA: %s", who,
		)
	case who != "" && !req.Msg.Force:
		return nil, apierr.FailedPrecondition("these need the old CA: %s. Nodes and clusters get the new one by themselves while they run. "+
			"Replace and revoke certificates and tokens. --force cuts them all off", who)
	}
	revision, err := s.appendRotation(ctx, &eventpb.Event{
		Payload: &eventpb.Event_CaRetired{CaRetired: &eventpb.CaRetired{Rotation: now.Revision, CutOff: now.Dependents}},
	})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RetireCAResponse{Revision: revision, CutOff: now.Dependents}), nil
}

// renewalTime is how long RetireCA waits for nodes and clusters that run. Each needs two reports.
const renewalTime = 10 * time.Second

// awaitRenewals returns the cluster's status when all nodes and clusters that run have the new CA, or after renewalTime.
func (s *ClusterService) awaitRenewals(ctx context.Context) (*varvev1.ClusterStatusResponse, error) {
	wait, cancel := context.WithTimeout(ctx, renewalTime)
	defer cancel()
	for {
		status, err := s.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
		if err != nil {
			return nil, err
		}
		clusters, err := s.MeshStatus(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
		if err != nil {
			return nil, err
		}
		needs := func(who string) bool { return slices.Contains(status.Msg.CaRotation.GetDependents(), who) }
		renewing := slices.ContainsFunc(status.Msg.Nodes, func(n *varvev1.ClusterNode) bool {
			return n.HeardUnixNs != 0 && !n.Silent && needs("node "+n.Name)
		}) ||
			slices.ContainsFunc(clusters.Msg.Clusters, func(c *varvev1.OtherCluster) bool {
				return c.State == mesh.StateWell && needs("cluster "+c.Name)
			})
		if !renewing || !timing.Sleep(wait, renewalTime/50) {
			return status.Msg, nil
		}
	}
}

// appendRotation appends a step of a rotation, and waits until this node's files have followed it.
func (s *ClusterService) appendRotation(ctx context.Context, e *eventpb.Event) (revision uint64, err error) {
	r, err := s.Writer.AppendChecked(ctx, e)
	if err == nil {
		err = s.Members.Await(ctx, r.Revision)
	}
	if err != nil {
		return 0, err
	}
	return uint64(r.Revision), s.Members.Rotator.Sync(nil)
}

// rotationStatus returns the rotation that is under way, or nil. This node must be the leader.
func (s *ClusterService) rotationStatus() *varvev1.CARotation {
	m := s.Members
	if m.Rotator == nil {
		return nil
	}
	now, view := m.Rotator.Rotation(), s.Log.View()
	if !now.InProgress() {
		return nil
	}
	nodes, quorum := m.Rotator.Dependents(now)
	out := &varvev1.CARotation{Revision: uint64(now.Began), Quorum: quorum}
	for _, name := range nodes {
		out.Dependents = append(out.Dependents, "node "+name)
	}
	for c := range view.Credentials() {
		switch {
		case c.Revision > now.Began || (c.ExpiresNS != 0 && c.ExpiresNS <= time.Now().UnixNano()):
		case membership.Tokens.Is(c):
			out.Dependents = append(out.Dependents, "token "+c.ID)
		default:
			out.Dependents = append(out.Dependents, fmt.Sprintf("certificate %s (%s)", c.Name, c.ID))
		}
	}
	for x := range view.RemoteClusters() {
		if link, _ := m.Mesh.Status(x.Name); !trust.Includes(link.Trusts, now.New) {
			out.Dependents = append(out.Dependents, "cluster "+x.Name)
		}
	}
	return out
}
