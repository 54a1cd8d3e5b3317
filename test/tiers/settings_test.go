package tiers

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// The settings of the leader decide whether an ipBlock matches nodes, and who the entity ingress is.
func TestPolicySettings(t *testing.T) {
	t.Parallel()
	w := newTwoNodes(t)
	operator, proxy := w.container(w.n2, "operator"), w.container(w.n1, "proxy")
	n1, n2 := w.machine(w.n1), w.machine(w.n2)
	blocks := func(port int) string {
		return fmt.Sprintf(
			`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: operator}, spec: {podSelector: {matchLabels: {app: operator}},
			egress: [{to: [{ipBlock: {cidr: %[1]s/32}}], ports: [{port: %[2]d}]}],
			ingress: [{from: [{ipBlock: {cidr: %[1]s/32}}], ports: [{port: 81}]}]}}`,
			n1.addr, port)
	}
	const fromIngress = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web},
		spec: {endpointSelector: {matchLabels: {app: operator}},
		ingress: [{fromEntities: [ingress], toPorts: [{ports: [{port: "82"}]}]}]}}`
	w.apply(blocks(80))
	w.passes(operator, n1, 80, "np/default/operator")
	w.passes(n1, operator, 81, "np/default/operator")
	restartWith := func(status string, flags ...string) {
		for _, m := range []*testcluster.Machine{w.n2, w.n1} {
			m.Agent.Stop()
			w.Start(m, flags...)
		}
		w.Eventually("the settings are in force", func(ctx context.Context) error {
			out, err := w.n2.Varve(ctx, "status", "-o", "wide")
			if !strings.Contains(out, status) || strings.Contains(out, "other settings") {
				return fmt.Errorf("status (%w):\n%s", err, out)
			}
			return nil
		})
		w.settle()
	}

	restartWith("as in Cilium", "--policy-cidr-match-mode", "cilium")
	w.Prints(w.n1, "policy validate "+w.file(blocks(80)), "has the address of node n1", "policyCIDRMatchMode=nodes")
	off := w.apply(blocks(80), fromIngress)
	w.drops(operator, n1, 80, "default deny")
	w.drops(n1, operator, 81, "default deny")
	w.drops(proxy, operator, 82, "default deny")
	w.Prints(w.n1, "audit why"+question(operator, n1, 80), "policyCIDRMatchMode=nodes")

	restartWith("(endpoints: 1)",
		"--policy-cidr-match-mode", "nodes", "--ingress-entity-namespace", "default", "--ingress-entity-pod-selector", "app=proxy")
	w.passes(operator, n1, 80, "np/default/operator")
	w.passes(n1, operator, 81, "np/default/operator")
	w.passes(proxy, operator, 82, "cnp/default/web")
	w.drops(operator, n2, 80, "default deny")
	w.drops(proxy, operator, 81, "default deny")
	w.Prints(w.n1, fmt.Sprint("policy verdict", question(operator, n1, 80), " --at ", off), "denied  ")
	w.Prints(w.n1, "policy diff --cluster "+w.File("old.yaml", blocks(80))+" "+w.File("new.yaml", blocks(83)), "n1", "83/TCP")
	w.verify()
}
