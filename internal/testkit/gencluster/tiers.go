package gencluster

import (
	"fmt"
	"strings"
)

// TierPolicies is the number of policies that [TierPolicy] makes. Each has 25 rules.
const TierPolicies = 100

// TierPolicy returns the n-th ClusterNetworkPolicy of a cluster with the namespaces of c. Each version has another port in
// its first rule. The first two select all pods, and the others a namespace each, beginning with those on [Node]. The
// rules are about pods of single namespaces, ranges outside, nodes, and at last all pods or addresses.
func TierPolicy(c Config, n, version int) string {
	byName := func(ns int) string {
		return "{matchLabels: {kubernetes.io/metadata.name: " + namespace(ns%c.Namespaces) + "}}"
	}
	subject := "{}"
	if n >= 2 {
		subject = byName(n - 2)
	}
	var rules [2][]string // ingress, egress
	for i := range 23 {
		peer := fmt.Sprintf("{pods: {namespaceSelector: %s, podSelector: {matchLabels: {tier: %s}}}}", byName(7*n+i), tiers[i%len(tiers)])
		switch {
		case i == 21:
			peer = "{nodes: {}}"
		case i%6 == 5:
			peer = fmt.Sprintf("{networks: [198.%d.%d.0/24]}", n, i)
		}
		port := fmt.Sprintf("{number: %d}", 4000+25*n+i)
		switch {
		case i == 0:
			port = fmt.Sprintf("{number: %d}", 10000+version)
		case i%8 == 0:
			port = fmt.Sprintf("{range: {start: %d, end: %d}}", 20000+100*n, 20049+100*n)
		}
		rules[i%2] = append(rules[i%2], fmt.Sprintf("{action: %s, %s: [%s], protocols: [{tcp: {destinationPort: %s}}]}",
			[]string{"Accept", "Deny", "Pass"}[i%3], []string{"from", "to"}[i%2], peer, port))
	}
	const telnet = "protocols: [{tcp: {destinationPort: {number: 23}}}]"
	return fmt.Sprintf("--- {apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, metadata: {name: t%d}, spec: {"+
		"tier: %s, priority: %d, subject: {namespaces: %s}, "+
		"ingress: [%s, {action: Deny, from: [{namespaces: {}}], "+telnet+
		"}], egress: [%s, {action: Deny, to: [{networks: [0.0.0.0/0]}], "+telnet+"}]}}\n",
		n, []string{"Admin", "Baseline"}[n%2], n, subject, strings.Join(rules[0], ", "), strings.Join(rules[1], ", "))
}
