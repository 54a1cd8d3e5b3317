package gencluster

import (
	"fmt"

	"pgregory.net/rapid"
)

const dnsPolicy = `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: names, namespace: ns%03[1]d}
spec:
  endpointSelector: {matchLabels: {tier: web}}
  egress:
  - toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*.n%[2]d.io"}]}}]
  - toFQDNs: [{matchPattern: "*.n%[2]d.io"}]
`

// Small makes a small random cluster for property tests. It also returns a function that makes a random
// change to it.
func Small(t *rapid.T) (g *Cluster, change func() error) {
	g, err := New(Config{Namespaces: 3, Pods: 4, LocalPods: 5, Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	pods := 100
	return g, func() error {
		ns := rapid.IntRange(0, 2).Draw(t, "namespace")
		pods++
		switch rapid.IntRange(0, 6).Draw(t, "change") {
		case 0:
			return g.AddPod(ns, pods, rapid.SampledFrom([]string{Node, "node01"}).Draw(t, "node"))
		case 1:
			for e := range g.State.View().EndpointsIn(fmt.Sprintf("ns%03d", ns)) {
				return g.RemovePod(e.Ref)
			}
			return nil
		case 2:
			return g.Relabel(ns, map[string]string{"team": fmt.Sprint("team", pods)})
		case 3:
			return g.SetPolicies(OnePolicy(ns, pods))
		case 4:
			return g.SetPolicies(fmt.Sprintf(dnsPolicy, ns, rapid.IntRange(0, 2).Draw(t, "name")))
		case 5:
			for p := range g.State.View().Policies() {
				if p.Policy.Ref.Name == "names" {
					return g.DeletePolicy(p.Policy.Ref)
				}
			}
		}
		return nil
	}
}
