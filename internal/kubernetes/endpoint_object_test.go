package kubernetes

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// `varve endpoint list` reads the flags in the node's tables.
func TestEndpointStatesAreThoseOfTheTables(t *testing.T) {
	t.Parallel()
	const cnp = "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p%s}, spec: {%s}}"
	const tier = `{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: p},
  spec: {tier: %s, priority: 1, subject: {namespaces: {}}, ingress: [{action: Deny, from: [{namespaces: {}}]}]}}`
	seen := map[string]bool{}
	for _, manifest := range []string{
		"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {}}}",
		fmt.Sprintf(cnp, "", "endpointSelector: {}, egress: [{}]"),
		fmt.Sprintf(cnp, "", "endpointSelector: {matchLabels: {app: other}}, egress: [{}]"),
		fmt.Sprintf(cnp, "", "endpointSelector: {}, ingressDeny: [{fromEntities: [world]}]"),
		fmt.Sprintf(cnp, "", "endpointSelector: {}, enableDefaultDeny: {ingress: false}, ingress: [{fromEntities: [world]}]"),
		fmt.Sprintf(cnp, ", annotations: {"+policy.AnnotationAuditMode+": Enabled}", "endpointSelector: {}, ingress: [{}]"),
		"{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p}, spec: {nodeSelector: {}, ingress: [{}]}}",
		fmt.Sprintf(tier, "Admin"), fmt.Sprintf(tier, "Baseline"),
	} {
		for _, mode := range []string{"", "always", "never"} {
			for _, audits := range []string{"", "node", "endpoint"} {
				state := fsm.New("test")
				w := testevent.Writer{T: t, Cluster: "test", State: state}
				w.Node("n1", testevent.Node("n1", func(n *eventpb.NodeJoined) {
					n.EndpointCidrs, n.EnablePolicy, n.PolicyAuditMode = []string{"10.0.0.0/24"}, mode, audits == "node"
				}), testevent.Endpoint("n1", "web", 5, func(e *eventpb.EndpointCreated) { e.PolicyAuditMode = audits == "endpoint" }))
				w.Admin(testevent.Policies(t, manifest)...)
				view := state.View()
				tables, err := projections.Build(view, "n1")
				if err != nil {
					t.Fatal(err)
				}
				e, _ := view.Endpoint(fsm.EndpointRef{Namespace: "default", Name: "web"})
				row, _ := tables.Endpoints.Get(projections.EndpointKey{ID: e.ID})
				for d, ref := range map[policy.Direction]abi.PolicyRef{policy.Ingress: row.Value.Ingress, policy.Egress: row.Value.Egress} {
					want := stateNonEnforcing
					switch ref.Flags & (abi.PolicyEnforced | abi.PolicyAudit) {
					case abi.PolicyEnforced:
						want = stateEnforcing
					case abi.PolicyEnforced | abi.PolicyAudit:
						want = stateAuditing
					}
					seen[want] = true
					if got := (isolatedIdentities{}).states(view, e)[d]; got != want {
						t.Errorf("%s, mode %q, audit mode of %q, %s: %s, want %s", d, mode, audits, manifest, got, want)
					}
				}
			}
		}
	}
	if len(seen) != 3 {
		t.Errorf("the cases have only %v", seen)
	}
}
