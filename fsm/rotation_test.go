package fsm

import (
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func rotateCA(from, to string) *eventpb.Event {
	return admin(&eventpb.Event{
		Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{OldCertificate: []byte(from), NewCertificate: []byte(to)}},
	}, nil)
}

func retireCA(rotation log.Revision) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_CaRetired{CaRetired: &eventpb.CaRetired{Rotation: uint64(rotation)}}}, nil)
}

func TestARetiredCAStaysRetired(t *testing.T) {
	f := newFold(t)
	f.ok(issue("old", eventpb.CredentialKind_CERTIFICATE, eventpb.Role_ROLE_ADMIN, 0))
	f.ok(rotateCA("a", "b"))
	f.ok(issue("new", eventpb.CredentialKind_TOKEN, eventpb.Role_ROLE_NODE, 0))
	before := f.View()
	if f.do(retireCA(1)); !f.View().Rotation().InProgress() {
		t.Error("the end of another rotation was accepted")
	}
	f.ok(retireCA(2))
	want := f.View().Rotation()
	for _, e := range before.RestoreEvents("0123456789abcdef0123456789abcdef", 2000) {
		admin(e, nil).Actor.Role = eventpb.Role_ROLE_RESTORER
		f.ok(e)
	}
	for _, e := range []*eventpb.Event{retireCA(2), rotateCA("a", "c"), rotateCA("b", "a"), rotateCA("b", "b"), rotateCA("b", "")} {
		if f.do(e); f.View().Rotation().text() != want.text() || f.View().Rotation().Retired != want.Retired {
			t.Fatalf("after %v the CA %s", e, f.View().Rotation().text())
		}
	}
	for id, valid := range map[string]bool{"old": false, "new": true} {
		if _, ok := f.View().Credential(id); ok != valid {
			t.Errorf("credential %s is valid: %t", id, ok)
		}
	}
}

func TestAReplacedCATakesItsCredentialsAlong(t *testing.T) {
	f := newFold(t)
	f.ok(issue("ofa", eventpb.CredentialKind_CERTIFICATE, eventpb.Role_ROLE_ADMIN, 0))
	f.ok(rotateCA("a", "b"))
	f.ok(issue("ofb", eventpb.CredentialKind_CERTIFICATE, eventpb.Role_ROLE_ADMIN, 0))
	f.ok(rotateCA("a", "c"))
	for id, valid := range map[string]bool{"ofa": true, "ofb": false} {
		if _, ok := f.View().Credential(id); ok != valid {
			t.Errorf("credential %s is valid: %t", id, ok)
		}
	}
}
