//go:build apiserver

package recorder

import (
	"fmt"
	"testing"
)

const notEnforcedOn = "Nothing is known to enforce your policies on these nodes: "

// A denial is certain only on a node that has a pod of a policy engine.
func TestADenialNeedsAnEngineOnItsNode(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.podOn("n1", "shop/cache", "10.1.0.3", "", "")
	c.apply(ingress("db", fromAPI), ingress("cache", fromAPI))
	c.record()
	c.why("shop/web", "shop/db", "undecided", "policies deny it", "no DaemonSet of a known policy engine")
	c.why("shop/db", "shop/web", "allowed ", "!undecided")
	c.says("status", notEnforcedOn+"n1, n2")
	c.Exec(c.ns, "curl", "--fail", "--no-progress-meter", "--noproxy", "*", "http://127.0.0.1:9962/readyz")

	c.apply(daemonSet("azure-npm"))
	c.why("shop/web", "shop/db", "denied ", "!undecided")
	c.says("status", "!"+notEnforcedOn)

	c.kubectl("-n", "kube-system", "delete", "pod", "azure-npm-n2", "--force")
	c.podOn("n2", "kube-system/azure-npm-metrics-x", "192.0.2.2", "", "hostNetwork: true")
	c.why("shop/web", "shop/db", "undecided", "node n2", "Azure NPM has no pod there")
	c.why("shop/web", "shop/cache", "denied ", "!undecided")
	c.says("status", notEnforcedOn+"n2")

	// The client's node denies it too.
	c.apply(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: out, namespace: shop},
 spec: {podSelector: {matchLabels: {app: cache}}, policyTypes: [Egress]}}`)
	c.why("shop/cache", "shop/db", "denied ", "!undecided")
}

func TestAPolicyThatCiliumRefuses(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(daemonSet("cilium"), ciliumConfig(`enable-l7-proxy: "false", enable-icmp-rules: "false"`),
		definition("cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies"))
	rules := []struct{ setting, rule string }{
		{"enable-node-selector-labels", "fromNodes: [{matchLabels: {pool: a}}]"},
		{"enable-l7-proxy", `toPorts: [{ports: [{port: "81", protocol: TCP}], rules: {http: [{method: GET}]}}]`},
		{"enable-icmp-rules", "icmps: [{fields: [{type: 8}]}]"},
	}
	for i, r := range rules {
		c.build(i, cnp("endpointSelector: {}, ingress: [{"+r.rule+"}]"))
	}
	c.record()
	for i, r := range rules {
		c.why(placed(i, "$NS/client"), placed(i, "$NS/server"), "undecided", fmt.Sprintf("Cilium refuses it, since %s is off", r.setting))
	}
	c.says("status", "cnp/r0/", "Cilium refuses it")
	c.apply(ciliumConfig(`enable-node-selector-labels: "true"`))
	for i := range rules {
		c.why(placed(i, "$NS/client"), placed(i, "$NS/server"), "denied ", "!undecided")
	}
}

func TestSettingsOfManagedCNIs(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.apply(daemonSetOf("aws-node",
		"image: x, args: [--enable-network-policy=true], env: [{name: NETWORK_POLICY_ENFORCING_MODE, value: strict}]"))
	c.record()
	c.why("shop/web", "shop/db", "undecided", "strict mode")

	c.kubectl("-n", "kube-system", "delete", "daemonset", "aws-node")
	c.apply(daemonSet("anetd"), ciliumConfig(""),
		`{apiVersion: v1, kind: ConfigMap, metadata: {name: cilium-config-emergency-override, namespace: kube-system}, data: {labels: "!track"}}`)
	c.why("shop/web", "shop/db", "undecided", "cilium-config-emergency-override")

	c.kubectl("-n", "kube-system", "delete", "daemonset", "anetd")
	c.apply(daemonSetOf("calico-node", "image: x, env: [{name: CALICO_API_GROUP, value: projectcalico.org/v3}]"),
		definition("crd.projectcalico.org", "v1", "NetworkPolicy", "networkpolicies"),
		definition("projectcalico.org", "v3", "NetworkPolicy", "networkpolicies"))
	c.apply(`{apiVersion: projectcalico.org/v3, kind: NetworkPolicy, metadata: {name: own, namespace: shop}, spec: {selector: all()}}`)
	c.why("shop/web", "shop/db", "undecided", "NetworkPolicy shop/own")
}
