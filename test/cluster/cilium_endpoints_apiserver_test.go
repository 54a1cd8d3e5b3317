//go:build apiserver

package cluster

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"testing"
)

// One agent writes the CiliumEndpoints of all nodes, with the enforcement of each pod's own node.
func TestCiliumEndpointsOfRealAgents(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Settings += "disable-endpoint-crd: false\n"
	n1, n2 := k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}`), k.machine("n2")
	k.register(n2, "{}")
	k.Start(n2, slices.Concat(podFlags, []string{"--policy-audit-mode"})...)
	k.call(http.MethodPost, "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies",
		`{"metadata": {"name": "shut"}, "spec": {"podSelector": {}}}`)
	for c, words := range map[*container][2]string{
		k.runPod(n1, "first"): {"enforcing", "enforced"}, k.runPod(n2, "second"): {"auditing", "audited"},
	} {
		want := regexp.MustCompile(fmt.Sprintf(`(?s)"ipv4": ?"%s".*"egress".*"non-enforcing".*"ingress".*"%s"`, c.addrs[0], words[0]))
		k.Eventually("the object of "+c.name, func(ctx context.Context) error {
			out, err := k.request(ctx, http.MethodGet, "/apis/cilium.io/v2/namespaces/kube-system/ciliumendpoints/"+c.name, "")
			if err == nil && !want.MatchString(out) {
				err = fmt.Errorf("no %s in %s", want, out)
			}
			return err
		})
		if list := k.Varve(c.node, "endpoint", "list"); !regexp.MustCompile(c.name + ` .* ` + words[1] + ` +open `).MatchString(list) {
			t.Errorf("the node of %s says:\n%s", c.name, list)
		}
	}
}
