package kubernetes

import (
	"testing"

	"github.com/varve-net/varve/internal/testkit/testevent"
)

func TestWhichPoliciesStayOutIfTheyDoNotFit(t *testing.T) {
	t.Parallel()
	const nodes, pods = "{nodeSelector: {}, ingress: [{}]}", "{endpointSelector: {}, ingress: [{}]}"
	for specs, want := range map[string]bool{nodes: true, pods: false, nodes + "," + pods: false} {
		manifest := "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p}, specs: [" + specs + "]}"
		if mayStayOut(testevent.Policies(t, manifest)[0].GetPolicySet()) != want {
			t.Errorf("%s: want %t", specs, want)
		}
	}
}
