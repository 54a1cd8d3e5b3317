package access

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func certificate(id string, expires time.Time) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
		Id: id, Kind: eventpb.CredentialKind_CERTIFICATE, Role: eventpb.Role_ROLE_READER, Name: "anna", ExpiresUnixNs: expires.UnixNano(),
	}}}
}

func TestRenewalMovesTheExpiry(t *testing.T) {
	state := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: state}
	expect := func(want map[string]float64) {
		t.Helper()
		got := map[string]float64{}
		set := func(_ *metrics.Series, v float64, labels ...string) { got[strings.Join(labels, " ")] = v }
		scrape(&node.Agent{Votes: true}, metrics.Scrape{View: state.View(), Set: set})
		if !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	expect(nil)
	expires := time.Now()
	for _, id := range []string{"old", "new"} {
		expires = expires.Add(time.Hour)
		w.Admin(certificate(id, expires))
		expect(map[string]float64{"anna reader": float64(expires.Unix())})
	}
}
