package server

import (
	"bytes"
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
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// RotateCA implements ClusterService.
func (s clusterService) RotateCA(ctx context.Context, req *connect.Request[varvev1.RotateCARequest]) (*connect.Response[varvev1.RotateCAResponse], error) {
	if s.Authority == nil || s.Members.Rotator == nil {
		return nil, s.auth.needVoterError("this node does not vote, and cannot make a CA")
	}
	if err := s.confirmView(ctx); err != nil {
		return nil, err
	}
	if !s.rotating.TryLock() { // the Rotator keeps only one new CA
		return nil, failedPrecondition("another call is beginning a rotation; see `varve cluster status`")
	}
	defer s.rotating.Unlock()
	rotator, known := s.Members.Rotator, uint64(s.Log.View().StreamRevision("cluster/ca"))
	if now := rotator.Rotation(); now.UnderWay() && !req.Msg.Force {
		return nil, failedPrecondition("a rotation is under way since revision %d; end it with `varve cluster retire-ca`, or replace its new CA with --force", now.Began)
	}
	next, err := trust.NewAuthority()
	if err == nil {
		err = rotator.Sync(next) // before the append, which may succeed without an answer
	}
	if err != nil {
		return nil, err
	}
	revision, err := s.appendRotation(ctx, &eventpb.Event{ExpectedRevision: &known, Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{
		OldCertificate: rotator.Credentials.Authority(), NewCertificate: next.Certificate(),
	}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RotateCAResponse{Revision: revision}), nil
}

// RetireCA implements ClusterService.
func (s clusterService) RetireCA(ctx context.Context, req *connect.Request[varvev1.RetireCARequest]) (*connect.Response[varvev1.RetireCAResponse], error) {
	status, err := s.awaitRenewals(ctx)
	if err != nil {
		return nil, err
	}
	now := status.CaRotation
	switch who := strings.Join(now.GetDependents(), ", "); {
	case status.Partial:
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("no leader says who needs the old CA; `varve cluster status` says why"))
	case now == nil:
		return nil, failedPrecondition("no rotation is under way; begin one with `varve cluster rotate-ca`")
	case !now.Quorum:
		return nil, failedPrecondition("the cluster would stop, because too few voters have the new CA; try again when they run. These need the old CA: %s", who)
	case who != "" && !req.Msg.Force:
		return nil, failedPrecondition("these need the old CA: %s. Nodes and clusters get the new one by themselves while they run. "+
			"Replace and revoke certificates and tokens. --force cuts them all off", who)
	}
	revision, err := s.appendRotation(ctx, &eventpb.Event{Payload: &eventpb.Event_CaRetired{CaRetired: &eventpb.CaRetired{Rotation: now.Revision, CutOff: now.Dependents}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RetireCAResponse{Revision: revision, CutOff: now.Dependents}), nil
}

// renewalTime is how long RetireCA waits for nodes and clusters that run. Each needs two reports.
const renewalTime = 10 * time.Second

// awaitRenewals returns the cluster's status when all nodes and clusters that run have the new CA, or after renewalTime.
func (s clusterService) awaitRenewals(ctx context.Context) (*varvev1.ClusterStatusResponse, error) {
	wait, cancel := context.WithTimeout(ctx, renewalTime)
	defer cancel()
	for {
		status, err := s.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
		if err != nil {
			return nil, err
		}
		clusters, err := meshService(s).Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
		if err != nil {
			return nil, err
		}
		needs := func(who string) bool { return slices.Contains(status.Msg.CaRotation.GetDependents(), who) }
		renewing := slices.ContainsFunc(status.Msg.Nodes, func(n *varvev1.ClusterNode) bool { return n.HeardUnixNs != 0 && !n.Silent && needs("node "+n.Name) }) ||
			slices.ContainsFunc(clusters.Msg.Clusters, func(c *varvev1.OtherCluster) bool { return c.State == mesh.StateWell && needs("cluster "+c.Name) })
		if !renewing || !timing.Sleep(wait, renewalTime/50) {
			return status.Msg, nil
		}
	}
}

// appendRotation appends a step of a rotation, and waits until this node's files have followed it.
func (s *Server) appendRotation(ctx context.Context, e *eventpb.Event) (revision uint64, err error) {
	actor := ActorFrom(ctx)
	actor.rotates = true
	results, err := s.appendAs(ctx, actor, e)
	if err == nil {
		err = s.Members.Await(ctx, results[0].Revision)
	}
	if err != nil {
		return 0, err
	}
	return uint64(results[0].Revision), s.Members.Rotator.Sync(nil)
}

// rotationStatus returns the rotation that is under way, or nil. This node must be the leader.
func (s *Server) rotationStatus() *varvev1.CARotation {
	m := s.Members
	if m.Rotator == nil {
		return nil
	}
	now, view := m.Rotator.Rotation(), s.Log.View()
	if !now.UnderWay() {
		return nil
	}
	nodes, quorum := m.Rotator.Dependents(now)
	out := &varvev1.CARotation{Revision: uint64(now.Began), Quorum: quorum}
	for _, name := range nodes {
		out.Dependents = append(out.Dependents, "node "+name)
	}
	for c := range view.Credentials() {
		switch {
		case c.Revision > now.Began || c.ExpiresNS != 0 && c.ExpiresNS <= time.Now().UnixNano():
		case tokenCredentials.is(c):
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

// ShareCA implements PeerService. The log says which CA is the new one, so the caller cannot choose it.
func (s peersService) ShareCA(_ context.Context, req *connect.Request[varvev1.ShareCARequest]) (*connect.Response[varvev1.ShareCAResponse], error) {
	next, err := trust.ParseAuthority(req.Msg.Authority)
	if err != nil {
		return nil, invalid("authority: %v", err)
	}
	rotator := s.Members.Rotator
	if s.Authority == nil || rotator == nil || !bytes.Equal(rotator.Rotation().New, next.Certificate()) {
		return nil, failedPrecondition("this node does not vote, or its log does not name this CA")
	}
	if err := rotator.Sync(next); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ShareCAResponse{}), nil
}

// observeCertificate is [member.Rotator.Observe] for the caller of a report.
func (s peersService) observeCertificate(ctx context.Context, id string) (old bool, err error) {
	p, ok := ctx.Value(peerKey{}).(*peer)
	if !ok || s.Members.Rotator == nil {
		return false, nil
	}
	if old, err = s.Members.Rotator.Observe(id, p.shown); err != nil {
		refusal := connect.NewError(connect.CodeUnauthenticated, err)
		refusal.Meta().Set("Connection", "close") // the node may have used a connection from before its renewal
		return old, refusal
	}
	return old, nil
}

// checkIssuer returns an error unless this node can issue certificates and tokens. what says what the caller wants.
func (s *Server) checkIssuer(what string) error {
	if s.Authority == nil {
		return s.auth.needVoterError("this node does not vote, and cannot " + what)
	}
	if m := s.Members; m != nil && m.Admitter != nil {
		if err := m.Admitter.CanIssue(); err != nil {
			return connect.NewError(connect.CodeUnavailable, err)
		}
	}
	return nil
}

// confirmIssuer revokes a new credential if its CA is not the newest one. A voter that lags can still use the old CA after
// a rotation has begun. The credential would count as a new one, and end without a warning when that CA is retired.
func (s *Server) confirmIssuer(ctx context.Context, kind credentialKind, id string, ca []byte) error {
	m := s.Members
	if m == nil || m.Rotator == nil {
		return nil
	}
	c, ok := s.Log.View().Credential(id)
	if !ok {
		if err := m.catchUp(ctx); err != nil {
			return connect.NewError(connect.CodeUnavailable, err)
		}
		c, ok = s.Log.View().Credential(id)
	}
	if now := m.Rotator.Rotation(); !ok || now.Began == 0 || now.Began > c.Revision || bytes.Equal(now.New, ca) {
		return nil
	}
	if _, err := s.revokeCredential(ctx, kind, id); err != nil {
		return err
	}
	return connect.NewError(connect.CodeUnavailable, errors.New("a rotation of the CA has just begun; try again"))
}

// authorities returns the certificates (DER) of the CAs that this node trusts, and that of the oldest one.
func (m *Membership) authorities() (all, oldest []byte) {
	if m.Rotator == nil {
		return m.Root, m.Root
	}
	return m.Rotator.Credentials.Authorities(), m.Rotator.Credentials.Authority()
}
