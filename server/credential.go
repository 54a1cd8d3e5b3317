package server

import (
	"context"
	"iter"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/nearest"
	"github.com/varve-net/varve/log/eventpb"
)

// credentialKind is one of the two kinds of credentials that users list and revoke.
type credentialKind struct {
	name string // also that of its command
	is   func(*fsm.Credential) bool
}

var (
	tokenCredentials = credentialKind{"token", func(c *fsm.Credential) bool { return c.Kind == eventpb.CredentialKind_TOKEN }}
	userCertificates = credentialKind{"certificate", func(c *fsm.Credential) bool {
		return c.Kind == eventpb.CredentialKind_CERTIFICATE && c.Role != eventpb.Role_ROLE_NODE
	}}
)

// valid yields the credentials of the kind that have not expired at a time.
func (kind credentialKind) valid(view fsm.View, timeNS int64) iter.Seq[*fsm.Credential] {
	return func(yield func(*fsm.Credential) bool) {
		for c := range view.Credentials() {
			if kind.is(c) && timeNS < c.ExpiresNS && !yield(c) {
				return
			}
		}
	}
}

// revokeCredential revokes a credential of a kind, and returns the revision of that event.
func (s *Server) revokeCredential(ctx context.Context, kind credentialKind, id string) (uint64, error) {
	if c, ok := s.Log.View().Credential(id); !ok || !kind.is(c) {
		ids := nearest.Names(kind.valid(s.Log.View(), time.Now().UnixNano()), func(c *fsm.Credential) string { return c.ID })
		return 0, notFound("%s %q does not exist; `varve %s list` shows the valid ones%s", kind.name, id, kind.name, nearest.Hint(id, ids))
	}
	r, err := s.append(ctx, &eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: id}}})
	return uint64(r.Revision), err
}
