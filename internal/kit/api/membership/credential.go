package membership

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

// This file lists and revokes tokens and certificates, and checks that this node may issue them.

// CredentialIssuer has the steps that tokens and certificates have in common.
type CredentialIssuer struct {
	Log     states.Source
	CA      *trust.Authority // nil: this node does not vote
	Members *Node            // nil for an archive
	Access  access.Authenticator
	Writer  *changes.Writer
}

// CredentialKind is one of the two kinds of credentials that users list and revoke.
type CredentialKind struct {
	name string // also that of its command
	Is   func(*fsm.Credential) bool
}

var (
	Tokens       = CredentialKind{"token", func(c *fsm.Credential) bool { return c.Kind == eventpb.CredentialKind_TOKEN }}
	Certificates = CredentialKind{"certificate", func(c *fsm.Credential) bool {
		return c.Kind == eventpb.CredentialKind_CERTIFICATE && c.Role != eventpb.Role_ROLE_NODE
	}}
)

// Valid yields the credentials of the kind that have not expired at a time.
func (kind CredentialKind) Valid(view fsm.View, timeNS int64) iter.Seq[*fsm.Credential] {
	return func(yield func(*fsm.Credential) bool) {
		for c := range view.Credentials() {
			if kind.Is(c) && timeNS < c.ExpiresNS && !yield(c) {
				return
			}
		}
	}
}

// Revoke revokes a credential of a kind, and returns the revision of that event.
func (i *CredentialIssuer) Revoke(ctx context.Context, kind CredentialKind, id string) (uint64, error) {
	if c, ok := i.Log.View().Credential(id); !ok || !kind.Is(c) {
		ids := phrase.Names(kind.Valid(i.Log.View(), time.Now().UnixNano()), func(c *fsm.Credential) string { return c.ID })
		return 0, apierr.NotFound("%s %q does not exist; `varve %s list` shows the valid ones%s", kind.name, id, kind.name, phrase.Hint(id, ids))
	}
	r, err := i.Writer.Append(ctx, &eventpb.Event{
		Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: id}},
	})
	return uint64(r.Revision), err
}

// Check returns an error unless this node can issue certificates and tokens. what says what the caller wants.
func (i *CredentialIssuer) Check(what string) error {
	if i.CA == nil {
		return i.Access.NeedVoterError("this node does not vote, and cannot " + what)
	}
	if m := i.Members; m != nil && m.Admitter != nil {
		if err := m.Admitter.CanIssue(); err != nil {
			return connect.NewError(connect.CodeUnavailable, err)
		}
	}
	return nil
}

// Confirm revokes a new credential if its CA is not the newest one. A voter that lags can still use the old CA after
// a rotation has begun. The credential would count as a new one, and end without a warning when that CA is retired.
func (i *CredentialIssuer) Confirm(ctx context.Context, kind CredentialKind, id string, ca []byte) error {
	m := i.Members
	if m == nil || m.Rotator == nil {
		return nil
	}
	c, ok := i.Log.View().Credential(id)
	if !ok {
		if err := m.CatchUp(ctx); err != nil {
			return connect.NewError(connect.CodeUnavailable, err)
		}
		c, ok = i.Log.View().Credential(id)
	}
	now := m.Rotator.Rotation()
	issuedSinceRotation := ok && now.Began != 0 && now.Began <= c.Revision
	if !issuedSinceRotation || bytes.Equal(now.New, ca) {
		return nil
	}
	if _, err := i.Revoke(ctx, kind, id); err != nil {
		return err
	}
	return connect.NewError(connect.CodeUnavailable, errors.New("a rotation of the CA has just begun; try again"))
}
