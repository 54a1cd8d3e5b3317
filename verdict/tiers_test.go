package verdict

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// The host may reach an isolated pod. Isolation in audit mode must not open what is denied with and without that policy.
func TestAuditedIsolationOpensNothingToTheHost(t *testing.T) {
	t.Parallel()
	state, host := fsm.New("default"), netip.MustParseAddr("192.0.2.1")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("one", testevent.Node("one", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{host.AsSlice()} }),
		testevent.Endpoint("one", "web", 2))
	w.Admin(testevent.Policies(t, `apiVersion: policy.networking.k8s.io/v1beta1
kind: ClusterNetworkPolicy
metadata: {name: closed}
spec: {tier: Baseline, priority: 1, subject: {namespaces: {}}, ingress: [{action: Deny, from: [{}]}]}
---
apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: trial, annotations: {policy.varve.net/audit-mode: Enabled}}
spec: {endpointSelector: {}, ingressDeny: [{fromEntities: [host]}]}`)...)
	view := state.View()
	web, _ := view.Endpoint(fsm.EndpointRef{Namespace: "default", Name: "web"})
	a, err := Ask(view, Projected(view), Question{From: Party{Addr: host}, To: Party{Endpoint: web}, Protocol: 6, Port: 80})
	if err != nil {
		t.Fatal(err)
	}
	if a.Ingress.Allowed {
		t.Errorf("the host is allowed, by %v", a.Ingress.Rules)
	}
}
