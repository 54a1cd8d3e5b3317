package clustermesh

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Only a cluster that opens new streams again and again is slowed down.
func TestFollowersBeginAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f followers
		took := func(cluster string, times int) time.Duration {
			began := time.Now()
			for range times {
				if err := f.wait(t.Context(), cluster); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(began)
		}
		if d := took("west", streamBurst); d > 0 {
			t.Errorf("it had to wait for %s at first", d)
		}
		if d := took("west", 100); d < 40*streamRefillInterval {
			t.Errorf("100 times more took %s", d)
		}
		if d := took("east", 1); d > 0 {
			t.Errorf("another cluster had to wait for %s", d)
		}
		time.Sleep(2 * streamBurst * streamRefillInterval) // the bubble's clock
		if d := took("west", streamBurst); d > 0 {
			t.Errorf("it had to wait for %s after it had been quiet", d)
		}
	})
}

// A cluster that connects with a token cannot name addresses that belong to others.
func TestRangesThatComeWithAToken(t *testing.T) {
	state := fsm.New("test")
	for _, e := range []*eventpb.Event{
		{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: "kubernetes"}, Type: eventpb.ServiceType_CLUSTER_IP, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 443}},
		}}},
		{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: "kubernetes"}, Service: "kubernetes",
			Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 6443}}}, Changed: []*eventpb.Backend{{Address: []byte{10, 1, 2, 3}, Ready: true}},
		}}},
	} {
		e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, &eventpb.Origin{Cluster: "test"}
		var err error
		if e.Stream, err = log.StreamOf(e); err != nil {
			t.Fatal(err)
		}
		b, err := log.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		if _, r, err := state.Apply(b); err != nil || r.Outcome != log.OutcomeApplied {
			t.Fatalf("%v: %v, %v", e, r, err)
		}
	}
	for text, want := range map[string]string{
		"10.9.0.0/16 fd00:9::/48 100.64.0.0/12": "", "10.9.0.0/16 8.8.8.0/24": "8.8.8.0/24", "172.0.0.0/8": "public", "2001:db8::/32": "public", "10.0.0.0/8": "10.1.2.3",
	} {
		err := checkRanges(state.View(), strings.Fields(text))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
