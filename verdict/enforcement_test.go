package verdict_test

import (
	"testing"

	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// The mode always does not isolate the node itself, and never also switches off policies for nodes.
func TestEnforcementOfTheNodeItself(t *testing.T) {
	t.Parallel()
	for mode, wantIngress := range map[string]bool{"": false, "always": false, "never": true} {
		s := state(t)
		w := writer(t, s)
		w.Node("edge", testevent.Node("edge", func(j *eventpb.NodeJoined) { j.Addresses, j.EnablePolicy = [][]byte{{192, 0, 2, 77}}, mode }))
		w.Admin(testevent.Policies(t, "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, "+
			"spec: {nodeSelector: {}, ingress: [{fromCIDR: [198.51.100.0/24]}]}}")...)
		if got := ask(t, s.View(), "203.0.113.1", "192.0.2.77", "22/tcp").Ingress; got.Allowed != wantIngress {
			t.Errorf("mode %q, ingress: %s", mode, text(got))
		}
		if got := ask(t, s.View(), "192.0.2.77", "203.0.113.1", "443/tcp").Egress; !got.Allowed {
			t.Errorf("mode %q, egress: %s", mode, text(got))
		}
	}
}
