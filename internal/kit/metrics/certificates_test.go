package metrics

import (
	"testing"
	"time"

	"github.com/varve-net/varve/log/eventpb"
)

func certificate(id string, expires time.Time) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
		Id: id, Kind: eventpb.CredentialKind_CERTIFICATE, Role: eventpb.Role_ROLE_READER, Name: "anna", ExpiresUnixNs: expires.UnixNano(),
	}}}
}

func TestRenewalMovesTheExpiry(t *testing.T) {
	const series = "user_certificate_expiration_timestamp_seconds anna reader"
	k := newKit(t)
	k.attach()
	k.expect(map[string]float64{series: -1})
	expires := time.Now()
	for _, id := range []string{"old", "new"} {
		expires = expires.Add(time.Hour)
		k.mustAppend(certificate(id, expires))
		k.expect(map[string]float64{series: float64(expires.Unix())})
	}
}
