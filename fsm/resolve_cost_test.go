package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testcost"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

const toTier = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p, namespace: default}, spec: {endpointSelector: {},
 egress: [{toServices: [{k8sServiceSelector: {selector: {matchLabels: {tier: db}}}}]}]}}`

func serviceOfTier(n int, tier string, selector map[string]string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("s", n)}, Type: eventpb.ServiceType_CLUSTER_IP, Headless: true,
		Labels: map[string]string{"tier": tier}, Selector: selector, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
	}}}
}

func backendOfService(n int, last byte) *eventpb.Event {
	name := fmt.Sprint("s", n)
	return &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: name}, Service: name, Replace: true,
		Ports:   &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}},
		Changed: []*eventpb.Backend{{Address: []byte{198, 51, 100, last}, Ready: true}},
	}}}
}

func TestOtherServicesResolveNoPolicyAgain(t *testing.T) {
	testcost.Flat(t, func(rows int, count func(func())) {
		w := testevent.Writer{T: t, Cluster: "test", State: fsm.New("test")}
		for n := range rows {
			w.Admin(serviceOfTier(n, "web", nil))
		}
		w.Admin(testevent.Policies(t, toTier)...)
		count(func() { w.Admin(serviceOfTier(rows, "web", nil), backendOfService(7, 1)) })
	})
}

// A state that is read from a snapshot resolves all policies.
func TestPoliciesFollowTheServicesThatTheySelect(t *testing.T) {
	t.Parallel()
	policies := testevent.Policies(t, toTier)
	rapid.Check(t, func(t *rapid.T) {
		state := fsm.New("test")
		w := testevent.Writer{T: t, Cluster: "test", State: state}
		w.Admin(policies...)
		for range 12 {
			n, tier := rapid.IntRange(1, 2).Draw(t, "service"), rapid.SampledFrom([]string{"db", "web"}).Draw(t, "tier")
			ref := &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("s", n)}
			w.Try(eventpb.Role_ROLE_ADMIN, "", rapid.SampledFrom([]*eventpb.Event{
				serviceOfTier(n, tier, nil), serviceOfTier(n, tier, map[string]string{"app": ref.Name}),
				backendOfService(n, 1), backendOfService(n, 2),
				{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: ref}}},
			}).Draw(t, "event"))
			var file bytes.Buffer
			if err := state.View().WriteSnapshot(&file); err != nil {
				t.Fatal(err)
			}
			read, err := fsm.ReadSnapshot(&file)
			if err != nil {
				t.Fatal(err)
			}
			got, want := slices.Collect(state.View().Policies()), slices.Collect(read.View().Policies())
			if !got[0].Policy.SamePeers(want[0].Policy) {
				t.Fatalf("the peers are %+v, want %+v", got[0].Policy.Specs, want[0].Policy.Specs)
			}
		}
	})
}
