//go:build apiserver

package recorder

import (
	"fmt"
	"strings"
	"testing"
	"time"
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

func TestAmazonsCNISkipsAPodWithoutAnOwner(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.Patience = 20 * time.Second
	c.pod("shop/cache", "10.1.0.3", "", "")
	c.kubectl("-n", "shop", "patch", "pod", "cache", "--type=merge", "-p",
		`{"metadata": {"ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "cache", "uid": "1"}]}}`)
	c.apply(daemonSetOf("aws-node", "image: x, args: [--enable-network-policy=true]"), ingress("db", fromAPI), ingress("cache", fromAPI))
	c.record()
	c.why("shop/web", "shop/cache", "denied ", "!undecided")
	c.why("shop/web", "shop/db", "undecided", "only to pods with an owner")
	c.says("status", "The policies of these pods may not be enforced: shop/db (")
}

const shopAssertions = `
{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: vault, namespace: shop}, spec: {expect: never, from: [web], to: vault}}
---
{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: cache, namespace: shop}, spec: {expect: never, from: [web], to: cache}}
---
{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: db, namespace: shop},
 spec: {expect: always, from: [web], to: db, ports: [80]}}`

// All pods but shop/cache run on the node that loses its engine for a while.
func TestNoAnswerIsCertainOfADenialWithoutAnEngine(t *testing.T) {
	t.Parallel()
	const unproven, unknown = "proof that the CNI enforces the denial", "whether the CNI enforces the policies"
	c := newHooked(t)
	c.pod("shop/vault", "10.1.0.4", "", "")
	c.podOn("n1", "shop/cache", "10.1.0.5", "", "")
	c.apply(ingress("vault", fromAPI), ingress("cache", fromAPI), dbService("db", "5432", "80"), dbSlice)
	c.flags = append(c.flags, "--assertions", c.File("assertions.yaml", shopAssertions))
	c.recordFlows(0)
	c.says("assertion check", "3 assertions kept")
	closing := ingress("db", fromAPI)
	c.warns(closing, "apply --validate=false -f-", cutsWeb, "would violate")
	since := time.Now().UTC().Format(time.RFC3339Nano)

	c.kubectl("-n", "kube-system", "delete", "pod", "cilium-n2", "--force")
	c.why("shop/web", "shop/vault", "undecided")
	c.wantTexts("audit reach --to shop/vault --at now", unknown)
	c.wantTexts("audit reach --to shop/cache --at now", "!whether")
	c.wantTexts("assertion check vault", "1 assertion undecided")
	c.wantTexts("assertion check cache", "1 assertion kept", "!whether")
	c.wantTexts("status", "undecided: shop/vault")
	c.wantTexts("audit replay -f "+c.File("closing.yaml", closing), unproven)
	c.wantTexts("audit replay -f "+c.File("service.yaml", dbService("vault", "5432", "80")), unproven)
	if said := c.run(closing, "apply", "--validate=false", "-f-"); strings.Contains(said, "would") || !strings.Contains(said, unproven) {
		t.Errorf("the webhook is certain:\n%s", said)
	}
	c.why("shop/web", "shop/db", "undecided")
	c.wantTexts("assertion check db", "1 assertion undecided", "!violated")
	c.wantMetric(`varve_assertion_state{assertion="shop/vault",state="undecided"} 1`)

	c.apply(daemonSet("cilium"))
	c.says("assertion check db", "1 assertion violated")
	c.wantMetric(`varve_assertion_state{assertion="shop/vault",state="kept"} 1`)
	c.wantTexts("audit reach --to shop/vault --since "+since, unknown)
	c.wantTexts("audit reach --to shop/vault --at now", "!whether")
}
