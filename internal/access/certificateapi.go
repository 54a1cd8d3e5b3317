package access

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/log/eventpb"
)

// This file implements CertificateService, which issues and revokes users' certificates.

// CertificateService has the handlers of varve.v1.CertificateService.
type CertificateService struct {
	Authority *trust.Authority // nil: this node does not vote
	States    *states.Reader
	Writer    *changes.Writer
	Issuer    *membership.CredentialIssuer
}

// certificateLifetime is how long a certificate is valid by default.
const certificateLifetime = 30 * 24 * time.Hour

var _ varvev1connect.CertificateServiceHandler = (*CertificateService)(nil)

// Create implements CertificateService.
func (s *CertificateService) Create(
	ctx context.Context, req *connect.Request[varvev1.CreateCertificateRequest],
) (*connect.Response[varvev1.CreateCertificateResponse], error) {
	m := req.Msg
	if err := s.Issuer.Check("issue certificates"); err != nil {
		return nil, err
	}
	roles := []eventpb.Role{eventpb.Role_ROLE_ADMIN, eventpb.Role_ROLE_READER, eventpb.Role_ROLE_RESTORER, eventpb.Role_ROLE_DELEGATE}
	switch {
	case m.Name == "" || strings.ContainsAny(m.Name, " ,="): // the name becomes part of an actor's name
		return nil, apierr.Invalid("name: %q; give one without spaces, commas and equals signs", m.Name)
	case !slices.Contains(roles, m.Role):
		return nil, apierr.Invalid("role: %v; want ROLE_ADMIN, ROLE_READER, ROLE_DELEGATE or ROLE_RESTORER", m.Role)
	case m.LifetimeNs < 0:
		return nil, apierr.Invalid("lifetime_ns: %d; want a time to come", m.LifetimeNs)
	}
	if err := fsm.CheckScope(m.Role, m.Scope); err != nil {
		return nil, apierr.Invalid("%v", err)
	}
	id, lifetime := trust.NewID(), cmp.Or(time.Duration(m.LifetimeNs), certificateLifetime)
	expires := time.Now().Add(lifetime)
	ca := s.Authority.Certificate()
	der, err := s.Authority.Issue(m.PublicKey, id, nil, lifetime)
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	issued := &eventpb.CredentialIssued{
		Id: id, Kind: eventpb.CredentialKind_CERTIFICATE, Role: m.Role, Name: m.Name, ExpiresUnixNs: expires.UnixNano(), Scope: m.Scope,
	}
	r, err := s.Writer.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: issued}})
	if err == nil {
		err = s.Issuer.Confirm(ctx, membership.Certificates, id, ca)
	}
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.CreateCertificateResponse{
		Certificate: &varvev1.Certificate{
			Id:            id,
			Name:          m.Name,
			Role:          m.Role,
			ExpiresUnixNs: expires.UnixNano(),
			Revision:      uint64(r.Revision),
			Scope:         m.Scope,
		},
		Der: der, Authority: ca,
	}), nil
}

// List implements CertificateService.
func (s *CertificateService) List(
	ctx context.Context, req *connect.Request[varvev1.ListCertificatesRequest],
) (*connect.Response[varvev1.ListCertificatesResponse], error) {
	then, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ListCertificatesResponse{At: then.At}
	for c := range membership.Certificates.Valid(then.View, then.AskedNS) {
		out.Certificates = append(out.Certificates, &varvev1.Certificate{
			Id: c.ID, Name: c.Name, Role: c.Role, ExpiresUnixNs: c.ExpiresNS, Revision: uint64(c.Revision), Scope: c.Scope,
		})
	}
	slices.SortStableFunc(out.Certificates, func(x, y *varvev1.Certificate) int { return cmp.Compare(x.Name, y.Name) })
	return connect.NewResponse(out), nil
}

// Revoke implements CertificateService.
func (s *CertificateService) Revoke(
	ctx context.Context, req *connect.Request[varvev1.RevokeCertificateRequest],
) (*connect.Response[varvev1.RevokeCertificateResponse], error) {
	revision, err := s.Issuer.Revoke(ctx, membership.Certificates, req.Msg.Id)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RevokeCertificateResponse{Revision: revision}), nil
}
